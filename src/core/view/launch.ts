/** How a server was started, so that `status` can say how to start it again. */
export interface Launch {
  /** Absolute path on its machine. */
  readonly dataDir: string;
  /** Its other options, as `--name` or `--name=value`. None if a service manager starts it. */
  readonly options: readonly string[];
  /** Host name of its machine. */
  readonly host?: string | undefined;
}

/** Most options, and most bytes of one option or of the path. */
export const LAUNCH_LIMITS = { options: 32, bytes: 512 } as const;
/** Stands for the option in advice while no server has shown how it reaches the view leader. */
export const SOME_LEADER = '--leader=ADDRESS';

/** Returns the options for a new server in the cluster of a server that has these options. */
export function joinArguments(options: readonly string[], dataDir: string): string[] {
  const shared = options.filter((one) => /^--(?:leader=|certs-dir=|insecure$)/.test(one));
  return [...(shared.length > 0 ? shared : [SOME_LEADER]), `--data-dir=${dataDir}`];
}
