import { setTimeout as pause } from 'node:timers/promises';

import { connect, type KvsClient } from '../../client/index.js';
import { type HandleParts, PARTS } from '../../client/internal.js';
import { Code } from '../../core/common/codes.js';
import { LIMITS } from '../../core/common/limits.js';
import { isWrite, type Operation, type Result } from '../../core/common/operation.js';
import { CLIENT_PATIENCE } from '../../transport/limits.js';
import { credentialsOf } from '../../transport/security/credentials.js';
import { ExchangeClient } from '../../transport/streams/exchange-client.js';
import type { Prng } from '../checkers/prng.js';
import type { LocalCluster } from '../harness/local-cluster.js';
import { coverage } from './coverage.js';

const KINDS = ['hashed', 'ordered', 'causal'] as const;
/** Enough keys for every log of four servers. */
const KEYS = Array.from({ length: 12 }, (_, at) => `large ${at}`);
/** Two values fit into a `getr`. */
const VALUE = Buffer.alloc(LIMITS.valueBytes - 100, 'x');
/** Copies of one request in a flood, its time after the first answer, and their timeout, ms. */
const FLOOD = { requests: 3000, ms: 1500, timeoutMs: 30_000 } as const;

/** Each kind of read, as a call of the library. `token`: from before the values were written. */
function readsOf(kvs: KvsClient, tokens: string[]): [string, () => Promise<unknown>][] {
  const hashed = kvs.namespace('large-hashed');
  const ordered = kvs.namespace('large-ordered', { kind: 'ordered' });
  const causal = kvs.namespace('large-causal', { kind: 'causal' });
  const [key = '', other = ''] = KEYS;
  const watch = async (space: typeof hashed, from: string): Promise<void> => {
    for await (const _ of await space.watch({ prefix: 'large' }, { from, previous: true })) break;
  };
  return [
    ['get', () => hashed.get(key)],
    ['confirmed get', () => hashed.get(key, { confirm: true })],
    ['getr', () => Promise.all(KEYS.slice(1).map((one) => hashed.getr([key, one])))],
    ['scan', () => hashed.scan({ prefix: 'large' }, { limit: 2 }).toArray()],
    ['watch', () => watch(hashed, tokens[0]!)],
    ['ordered get', () => ordered.get(key)],
    ['ordered getr', () => ordered.getr([key, other])],
    ['ordered scan', () => ordered.scan({ prefix: 'large' }, { limit: 2 }).toArray()],
    ['ordered watch', () => watch(ordered, tokens[1]!)],
    ['causal get', () => causal.get(key)],
    ['causal scan', () => causal.scan({ prefix: 'large' }, { limit: 2 }).toArray()],
  ];
}

/** Stores the largest values, and returns the requests with which the library reads them. */
export async function largestReads(cluster: LocalCluster): Promise<Map<string, Operation[]>> {
  await using kvs = await connect({ ...cluster.clientOptions, timeoutMs: LIMITS.timeoutMs });
  const tokens: string[] = [];
  for (const kind of KINDS) {
    await kvs.admin.namespaces.create(`large-${kind}`, {
      kind,
      ...(kind === 'hashed' && { previous: true }),
    });
    const space = kvs.namespace(`large-${kind}`);
    if (kind !== 'causal') {
      await using watch = await space.watch({ prefix: 'large' });
      tokens.push(watch.token);
    }
    for (const key of [...KEYS, ...KEYS]) await space.set(key, VALUE);
  }
  const { router } = (kvs as object as { [PARTS]: HandleParts })[PARTS].binding.stores.connection;
  const submit = router.submit.bind(router);
  const requests = new Map<string, Operation[]>();
  for (const [name, read] of readsOf(kvs, tokens)) {
    const own: Operation[] = [];
    router.submit = (operation, ...rest) => {
      if (!isWrite(operation)) own.push(operation);
      return submit(operation, ...rest);
    };
    await read();
    requests.set(`greedy ${name}`, own);
  }
  return requests;
}

/**
 * Sends each kind of read thousands of times to any server, without the limits of the library, and
 * leaves before all are answered. Continues until each kind has had its turn, and `forMs` is over.
 */
export async function readGreedily(
  { servers, certsDir }: LocalCluster,
  requests: ReadonlyMap<string, readonly Operation[]>,
  random: Prng,
  forMs: number,
): Promise<void> {
  const credentials = credentialsOf(certsDir === undefined ? {} : { certsDir });
  coverage.expect(...requests.keys());
  for (const endMs = performance.now() + forMs; performance.now() < endMs;) {
    for (const [name, operations] of requests) {
      const link = new ExchangeClient(random.pick(servers).listen, CLIENT_PATIENCE, credentials);
      const served = Promise.withResolvers<void>();
      const onResult = ({ code }: Result): void => {
        if (code !== Code.Ok) return;
        coverage.count(name);
        served.resolve();
      };
      const asker = {
        bucketEpoch: 0,
        timeoutMs: FLOOD.timeoutMs,
        onResult,
        onBroken: () => undefined,
      };
      for (let left = FLOOD.requests; left > 0; left -= 1) {
        link.submit({ ...asker, operation: random.pick(operations) });
      }
      await Promise.race([served.promise, pause(FLOOD.timeoutMs, undefined, { ref: false })]);
      await pause(FLOOD.ms);
      link.close();
    }
  }
}
