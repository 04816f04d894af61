// Changes of hashed keys, as the primary of their log answers a watch.
import { describe, expect, jest, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { afterUncertainty, Operation, type Result } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import type { Follow } from '../../../src/core/common/ordered.js';
import { NO_CONTEXT } from '../../../src/core/common/session-context.js';
import { keyIn, Mode, plainKey } from '../../../src/core/view/namespace.js';
import { bucketOf } from '../../../src/core/view/key-location.js';
import { MemberState, type View } from '../../../src/core/view/view.js';
import { type Cluster, threeServers } from '../cluster.js';
import { resolving, two, write } from '../transactions/two-logs.js';

const NOW = { after: 0, epoch: 0 };

function follow(bucket: number, parts: Partial<Follow>, identity = ''): Operation {
  const range = { start: '', end: '' };
  const asked = { type: 'follow', range, ...NOW, waitMs: 500, log: 0, server: 0 } as const;
  return Operation.of({
    kind: OperationKind.Follow,
    key: '',
    bucket,
    timeoutMs: 5000,
    identity,
    ordered: { ...asked, previous: false, ...parts },
  });
}

/** Position after everything that is committed. */
function present(
  cluster: Cluster,
  server: number,
  bucket: number,
): Pick<Follow, 'after' | 'epoch'> {
  const { epoch, ordered } = cluster.run(server, follow(bucket, NOW))!;
  return { after: ordered!.revision, epoch };
}

function keysIn(result: Result | undefined): string[] | undefined {
  return result?.ordered?.changes.flatMap(({ versions }) => {
    return versions.map(({ key, value }) => (value === null ? `${key} deleted` : key));
  });
}

/** Adopts the present view with other fields in the row of the only log. */
function change(cluster: Cluster, parts: Partial<View['rows'][0]>): void {
  const { view } = cluster.node(1).machine;
  const epoch = view.epoch + 1;
  const row = { ...view.rows[0]!, epoch, ...parts };
  cluster.adopt({ ...view, epoch, rows: [row], logs: new Map([[row.log, row]]) });
  cluster.pass(1000);
}

describe('a watch', () => {
  test('that is behind shares the reads of the disk with others', () => {
    const cluster = threeServers();
    const { after, epoch } = present(cluster, 1, 0);
    const keys = Array.from({ length: 100 }, (_, at) => `k${at}`);
    for (const key of keys) cluster.run(1, cluster.set(key, '1'));
    const reads = jest.spyOn(cluster.node(1), 'readLog');
    const skips = keys.map((_, at) => (at * 37 + 50) % keys.length);
    const requests = skips.map((skip) => {
      return cluster.submit(1, follow(0, { after: after + skip, epoch }));
    });
    cluster.settle();
    const found = requests.map((request) => keysIn(cluster.results.get(request)));
    expect(found).toEqual(skips.map((skip) => keys.slice(skip)));
    expect(reads.mock.calls.length).toBeLessThan(keys.length / 4);
  });

  test('waits for a change, and reports progress if there is none', () => {
    const cluster = threeServers();
    const position = present(cluster, 1, 0);
    const waits = cluster.submit(1, follow(0, position));
    cluster.settle();
    expect(cluster.results.has(waits)).toBe(false);
    cluster.run(1, cluster.set('a', '1'));
    expect(keysIn(cluster.results.get(waits))).toEqual(['a']);
    const idle = cluster.submit(1, follow(0, { ...position, after: position.after + 1 }));
    cluster.pass(600);
    expect(cluster.results.get(idle)?.ordered).toMatchObject({
      revision: position.after + 1,
      changes: [],
    });
  });

  test('does not show what is not committed', () => {
    const cluster = threeServers();
    const waits = cluster.submit(1, follow(0, present(cluster, 1, 0)));
    cluster.lost = ({ message }) => message.type === 'prepareAck';
    cluster.run(1, cluster.set('a', '1'));
    expect(cluster.results.has(waits)).toBe(false);
    cluster.lost = () => false;
    cluster.pass(300);
    expect(keysIn(cluster.results.get(waits))).toEqual(['a']);
  });

  test('skips deletions of keys that do not exist', () => {
    const cluster = threeServers();
    const position = present(cluster, 1, 0);
    for (const one of [cluster.delete('a'), cluster.set('b', '1'), cluster.delete('b')]) {
      cluster.run(1, one);
    }
    const seen: string[] = [];
    for (let { after } = position; seen.length < 2;) {
      const result = cluster.run(1, follow(0, { ...position, after }))!;
      seen.push(...keysIn(result)!);
      after = result.ordered!.revision;
    }
    expect(seen).toEqual(['b', 'b deleted']);
  });

  test('continues at a new primary, which reads its log', () => {
    const cluster = threeServers();
    const position = present(cluster, 1, 0);
    cluster.run(1, cluster.set('a', '1'));
    cluster.run(1, cluster.set('b', '1'));
    change(cluster, { replicas: [2, 1, 3] });
    expect(keysIn(cluster.run(2, follow(0, position)))).toEqual(['a', 'b']);
  });

  test('has the writes of a transaction whose intent came before its start', () => {
    const cluster = two();
    resolving(cluster, [write('a'), write('b')]);
    const position = present(cluster, 2, 1);
    const waits = cluster.submit(2, follow(1, { ...position, waitMs: 5000 }));
    cluster.lost = () => false;
    cluster.pass(2000);
    expect(keysIn(cluster.results.get(waits))).toEqual(['b']);
    // Entries stay in memory for ten seconds. Later they are read from the disk.
    cluster.pass(11_000);
    expect(keysIn(cluster.run(2, follow(1, position)))).toEqual(['b']);
  });
});

describe('a history that is gone', () => {
  /** Only server 3 has the change, and it is down. In `view`, it is still up. */
  function keptByDownServer() {
    const cluster = threeServers();
    const position = present(cluster, 1, 0);
    cluster.run(1, cluster.set('a', '1'));
    for (const one of [1, 2]) cluster.node(one).forgets = true;
    change(cluster, { replicas: [2, 1], target: [2, 1] });
    const { view } = cluster.node(1).machine;
    const members = new Map(view.members);
    members.set(3, { ...members.get(3)!, state: MemberState.Down });
    cluster.adopt({ ...view, epoch: view.epoch + 1, members });
    return { cluster, position, view };
  }

  test('is refused when no server has it', () => {
    const cluster = threeServers();
    const position = present(cluster, 1, 0);
    cluster.run(1, cluster.set('a', '1'));
    change(cluster, { replicas: [2, 1, 3] });
    for (const node of cluster.nodes.values()) node.forgets = true;
    expect(cluster.run(2, follow(0, position))?.code).toBe(Code.Compacted);
    cluster.node(3).forgets = false;
    expect(keysIn(cluster.run(2, follow(0, position)))).toEqual(['a']);
  });

  test('is refused only when a server that is down had time to return with it', () => {
    const { cluster, position } = keptByDownServer();
    expect(cluster.run(2, follow(0, position))?.code).toBe(Code.Unavailable);
    cluster.pass(31_000);
    expect(cluster.run(2, follow(0, position))?.code).toBe(Code.Compacted);
  });

  test('is found on a server that returns while the others are searched', () => {
    const { cluster, position, view } = keptByDownServer();
    cluster.node(1).stuck = true;
    const request = cluster.submit(2, follow(0, position));
    cluster.settle();
    cluster.adopt({ ...view, epoch: view.epoch + 2 });
    cluster.node(1).stuck = false;
    cluster.settle();
    const result = cluster.results.get(request);
    expect([result?.code, keysIn(result)]).toEqual([Code.Ok, ['a']]);
  });

  test('is not reported by a primary whose view is older than the position', () => {
    const cluster = threeServers();
    const { after, epoch } = present(cluster, 1, 0);
    const later = { after: after + 9, epoch: epoch + 1 };
    expect(cluster.run(1, follow(0, later))?.code).toBe(Code.Unavailable);
  });

  test('is refused after a loss that an operator accepted', () => {
    const cluster = threeServers();
    const position = present(cluster, 1, 0);
    const { epoch } = cluster.node(1).machine.view;
    change(cluster, { founded: epoch + 1 });
    expect(cluster.run(1, follow(0, position))?.code).toBe(Code.Compacted);
  });
});

describe('previous values', () => {
  const SPACE = keyIn(1, '');
  const [A, B] = [`${SPACE}a`, `${SPACE}b`];
  const KEYS = Array.from({ length: 12 }, (_, at) => `${SPACE}${at}`);
  const LARGE = 'x'.repeat(2 ** 20);

  function named(operation: Operation, parts: Partial<Operation> = {}): Operation {
    return Object.assign(operation, { context: NO_CONTEXT }, parts);
  }

  function withSpace(cluster: Cluster, mode: Mode = Mode.Strong, previous = true): Cluster {
    const { view } = cluster.node(1).machine;
    const settings = { mode, ttlMs: 0, replicas: 0, pool: 0, deleted: false, previous };
    const namespaces = new Map([[1, { number: 1, name: 'cache', ...settings }]]);
    cluster.adopt({ ...view, epoch: view.epoch + 1, namespaces });
    cluster.pass(1000);
    return cluster;
  }

  function watch(cluster: Cluster, parts: Partial<Follow>, bucket = 0): Result | undefined {
    return cluster.run(2, named(follow(bucket, { previous: true, ...parts }), { key: SPACE }));
  }

  function replacedIn(result: Result | undefined): string[] | undefined {
    return result?.ordered?.changes.map(({ previous = [] }) => {
      return previous
        .map(({ key, value }) => plainKey(key) + Buffer.from(value!).toString())
        .join();
    });
  }

  test('are those of uncommitted entries too, from memory and from the log of any server', () => {
    const cluster = withSpace(threeServers());
    const position = present(cluster, 1, 0);
    for (const operation of [
      cluster.set(A, '1'),
      cluster.add(A, 2),
      cluster.set(B, '7'),
      cluster.setr([write(A), write(B)]),
      cluster.delete(B),
      named(cluster.set(A, '9'), { ttlMs: 100 }),
    ]) {
      cluster.submit(1, named(operation));
    }
    cluster.pass(300);
    expect(cluster.run(1, named(cluster.get(A)))?.found).toBe(false);
    const check = (): void => {
      expect(replacedIn(watch(cluster, position))).toEqual([
        '',
        'a1',
        '',
        'a3,b7',
        'bx',
        'ax',
        'a9',
      ]);
      // The client may have no permission for other keys.
      const range = { start: 'b', end: '' };
      expect(replacedIn(watch(cluster, { ...position, range }))).toEqual(['', 'b7', 'bx']);
      const plain = watch(cluster, { ...position, range, previous: false });
      expect([keysIn(plain), replacedIn(plain)]).toEqual([
        [B, B, `${B} deleted`],
        ['', '', ''],
      ]);
    };
    check();
    change(cluster, { replicas: [2, 1, 3] });
    check();
    cluster.node(2).forgets = true;
    check();
  });

  test('of a transaction over two logs are in both, and are limited in each', () => {
    const cluster = withSpace(two());
    const { view } = cluster.node(1).machine;
    const [near = [], far = []] = [0, 1].map((one) =>
      KEYS.filter((key) => bucketOf(key, view) === one),
    );
    const both = [near[0]!, far[0]!];
    const setr = (keys: string[]): Code | undefined =>
      cluster.run(1, named(cluster.setr(keys.map((key) => write(key)))))?.code;
    setr(both);
    const positions = [present(cluster, 1, 0), present(cluster, 2, 1)];
    setr(both);
    const seen = positions.map((position, bucket) => replacedIn(watch(cluster, position, bucket)));
    expect(seen).toEqual(both.map((key) => [`${plainKey(key)}x`]));
    for (const key of far) cluster.run(1, named(cluster.set(key, LARGE)));
    expect([setr(far), setr([...near, ...far])]).toEqual([Code.TooLarge, Code.TooLarge]);
    expect(setr(far.slice(0, 3))).toBe(Code.Ok);
  });

  test.each([1, 2])('beyond the limit abort every attempt of a setr over %i logs (D4)', (logs) => {
    const cluster = withSpace(two());
    const node = cluster.node(1);
    const keys = KEYS.filter((key) => bucketOf(key, node.machine.view) >= 2 - logs);
    for (const key of keys) cluster.run(1, named(cluster.set(key, LARGE)));
    const setr = named(cluster.setr(keys.map((key) => write(key))));
    expect(afterUncertainty(setr, cluster.run(1, setr)!).code).toBe(Code.TooLarge);
    for (const key of keys) cluster.run(1, named(cluster.delete(key)));
    expect(cluster.run(1, setr)?.code).toBe(Code.Conflict);
  });

  test('delay further writes while 8 MiB of them are not committed', () => {
    const cluster = withSpace(threeServers());
    for (const key of KEYS) cluster.run(1, named(cluster.set(key, LARGE)));
    const { after } = present(cluster, 1, 0);
    const deletes = KEYS.map((key) => cluster.submit(1, named(cluster.delete(key))));
    const plain = cluster.submit(1, cluster.set('plain', '1'));
    cluster.settle();
    const { version } = cluster.results.get(plain)!;
    expect(deletes.filter((one) => cluster.results.get(one)!.version < version)).toHaveLength(8);
    expect(present(cluster, 1, 0).after).toBe(after + KEYS.length + 1);
  });

  test.each([
    [Mode.Strong, 'created with --previous'],
    [Mode.Causal, 'in different orders; use a hashed or ordered namespace'],
  ])('are refused in other namespaces, of mode %d', (mode, hint) => {
    const result = watch(withSpace(threeServers(), mode, false), NOW);
    expect(result).toMatchObject({ code: Code.Invalid, detail: expect.stringContaining(hint) });
  });
});
