/** A release of kvs, and the protocol versions that it speaks (C1). */
export interface Build {
  /** The version of the package, such as `0.1.0`. */
  readonly name: string;
  readonly oldestProtocol: number;
  readonly newestProtocol: number;
}

/** This build. docs/internals/versions.md has the rules for its numbers. */
export const BUILD: Build = { name: '0.2.0', oldestProtocol: 1, newestProtocol: 2 };

/** The protocol version of a view, a file or a server that states none. */
export const FIRST_PROTOCOL = 1;

/** A build cannot work with a cluster or with its data. Nothing was read or changed. */
export class IncompatibleBuild extends Error {
  override readonly name = 'IncompatibleBuild';
  readonly code = 'INCOMPATIBLE_BUILD';

  constructor(
    message: string,
    readonly hint: string,
  ) {
    super(`${message}; nothing was changed`);
  }

  /** The message and the hint, for a refusal that is sent to another process. */
  get text(): string {
    return `${this.message}; ${this.hint}`;
  }
}

/** Returns a text such as `kvs 0.2.0 (protocol versions 1 to 2)`. */
export function buildText(build: Build): string {
  return `kvs ${build.name} (protocol ${versionsText(build)})`;
}

function versionsText({ oldestProtocol: oldest, newestProtocol: newest }: Build): string {
  return oldest === newest ? `version ${newest}` : `versions ${oldest} to ${newest}`;
}

/**
 * Returns why `build` cannot be part of a cluster with the active version `protocol`, or null.
 * `subject` names the cluster or its data, and the build that it has. `program` names the process
 * that runs `build`.
 */
export function protocolProblem(
  subject: string,
  protocol: number,
  build: Build,
  program = 'this program',
): IncompatibleBuild | null {
  const isTooOld = protocol > build.newestProtocol;
  if (!isTooOld && protocol >= build.oldestProtocol) return null;
  const supported = `${program} (kvs ${build.name}) supports only ${versionsText(build)}`;
  return new IncompatibleBuild(
    `${subject} has protocol version ${protocol}, but ${supported}`,
    isTooOld
      ? `use a newer build than ${build.name}: a finalized upgrade cannot be rolled back`
      : 'upgrade the cluster one minor version at a time, and run `kvs-client upgrade finalize` ' +
          'after each step',
  );
}

/** Throws IncompatibleBuild unless this build speaks the version. `writer`: name of a build. */
export function checkProtocol(place: string, writer: string, protocol: number): void {
  const problem = protocolProblem(`${place}, written by kvs ${writer},`, protocol, BUILD);
  if (problem !== null) throw problem;
}

/**
 * Like `checkProtocol`, but accepts older versions. For programs that copy or restore a whole view,
 * and would drop the fields that they lack.
 */
export function checkNotNewer(subject: string, protocol = FIRST_PROTOCOL): void {
  if (protocol > BUILD.newestProtocol) throw protocolProblem(subject, protocol, BUILD)!;
}

/**
 * Returns why this process does not serve a caller, or null. `protocol`: the active version; 0 if
 * it is not known. A client may be older than that version, so finalizing breaks no application.
 */
export function callerProblem(caller: Build, protocol: number): IncompatibleBuild | null {
  const isOlder = caller.newestProtocol < BUILD.oldestProtocol;
  if (isOlder || caller.oldestProtocol > BUILD.newestProtocol) {
    return new IncompatibleBuild(
      `your program, ${buildText(caller)}, is too ${isOlder ? 'old' : 'new'} for the cluster, ` +
        `which runs ${buildText(BUILD)}`,
      isOlder
        ? `upgrade kvs in your program from ${caller.name}`
        : `use an older kvs in your program, or upgrade the cluster from ${BUILD.name}`,
    );
  }
  if (protocol === 0 || protocol >= caller.oldestProtocol) return null;
  return protocolProblem(`the cluster (kvs ${BUILD.name})`, protocol, caller, 'your program');
}
