import { PassThrough, Readable } from 'node:stream';
import { text as textOf } from 'node:stream/consumers';

import { run } from '../../src/cli/client/client-main.js';
import type { Surroundings, Target } from '../../src/cli/client/session.js';
import { withoutClose } from '../../src/cli/shell/line-surroundings.js';
import type { KvsClient } from '../../src/client/index.js';
import { FAKE_INTERNALS, PARTS } from '../../src/client/internal.js';
import type { Trial } from '../../src/client/trial.js';
import { DEFAULT_NAMESPACE } from '../../src/core/view/namespace.js';
import { NO_VIEW } from '../../src/core/view/view.js';
import type { GetStatusResponse, ListLeadersResponse } from '../../src/wire/gen/kvs/v1/leader.js';

export interface Fakes {
  /** A client of the library, or some methods of one, of its internals and of its detailed handle. */
  readonly client?: object;
  /** An error: the view leader does not answer. */
  readonly status?: GetStatusResponse | Error | (() => GetStatusResponse);
  /** Addresses of the servers that answer; default: all. */
  readonly answering?: string[];
  readonly leaders?: ListLeadersResponse;
  readonly trial?: Partial<Trial>;
  readonly stdin?: string | Buffer | Buffer[];
  readonly terminal?: boolean;
  /** Keys that are typed on a terminal, instead of `stdin`. */
  readonly keyboard?: Readable;
  readonly interrupted?: AbortSignal;
  readonly runProgram?: Surroundings['runProgram'];
}

export interface Told {
  readonly code: number;
  readonly stdout: string;
  readonly stderr: string;
  /** What the command wanted to connect to. */
  readonly targets: readonly Target[];
}

/** Completes a fake. It is also the handle of every namespace. */
function clientOf(given: object): KvsClient {
  if (PARTS in given) return withoutClose(given as never);
  const fake = {
    close: () => undefined,
    namespace: (): object => fake,
    space: () => Promise.resolve({ ...DEFAULT_NAMESPACE, number: 1 }),
    view: () => Promise.resolve(NO_VIEW),
    create: () => Promise.resolve(false),
    ...given,
  };
  return Object.assign(fake, { detailed: fake, [FAKE_INTERNALS]: fake }) as unknown as KvsClient;
}

/** Runs `kvs-client` in this process, on fakes. */
export async function kvsClient(argv: string[], fakes: Fakes = {}): Promise<Told> {
  const stdout = Object.assign(new PassThrough(), { isTTY: fakes.terminal ?? false });
  const { keyboard } = fakes;
  const stderr = Object.assign(new PassThrough(), { isTTY: keyboard !== undefined });
  const read = Promise.all([textOf(stdout), textOf(stderr)]);
  const targets: Target[] = [];
  const surroundings: Surroundings = {
    stdin:
      keyboard === undefined
        ? Readable.from([fakes.stdin ?? ''].flat().map((chunk) => Buffer.from(chunk)))
        : Object.assign(keyboard, { isTTY: true }),
    stdout,
    stderr,
    interrupted: fakes.interrupted ?? new AbortController().signal,
    connect: (options) => {
      targets.push(options);
      return Promise.resolve(clientOf(fakes.client ?? {}));
    },
    status: (options) => {
      targets.push(options);
      if (fakes.status instanceof Error) return Promise.reject(fakes.status);
      if (typeof fakes.status === 'function') return Promise.resolve(fakes.status());
      return Promise.resolve(fakes.status as GetStatusResponse);
    },
    leaders: () => Promise.resolve(fakes.leaders as ListLeadersResponse),
    tryBuckets: () =>
      Promise.resolve({
        view: NO_VIEW,
        tried: 2,
        readable: 2,
        writable: 2,
        problems: [],
        ...fakes.trial,
      }),
    answering: (_, addresses) => Promise.resolve(fakes.answering ?? [...addresses]),
    runProgram: fakes.runProgram ?? (() => Promise.resolve(0)),
  };
  const code = await run(argv, surroundings);
  stdout.end();
  stderr.end();
  const [out, err] = await read;
  return { code, stdout: out, stderr: err, targets };
}

/** Where a fake write says that it took place. */
export const ORIGIN = { epoch: 3, bucket: 12, server: '127.0.0.1:1' };
export const WRITTEN = { version: 7, previous: 0, origin: ORIGIN };
