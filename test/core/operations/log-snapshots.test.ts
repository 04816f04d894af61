// B1: snapshots of all logs at one instant.
import { describe, expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { ConditionKind, Operation } from '../../../src/core/common/operation.js';
import { OperationKind } from '../../../src/core/common/operation-kinds.js';
import { NO_CONTEXT } from '../../../src/core/common/session-context.js';
import {
  PAUSE_MS,
  type SnapshotAnswer,
  type SnapshotRequest,
  snapshotRequest,
  SnapshotStep,
} from '../../../src/core/common/snapshot.js';
import { RESERVED } from '../../../src/core/view/namespace.js';
import { Cluster, threeServers } from '../cluster.js';
import { answerOf, asked, PREFIX, put, transaction } from '../ordered/namespace.js';
import { contending, spread, two, write } from '../transactions/two-logs.js';
import { rowOf, viewOf } from '../views.js';

const { Check, Keep, Pause, Read, Release, Take } = SnapshotStep;

function step(which: SnapshotStep, fields: Partial<SnapshotRequest> = {}, bucket = 0): Operation {
  const snapshot = snapshotRequest(which, fields);
  const kind = OperationKind.Snapshot;
  return Operation.of({ kind, key: '', bucket, snapshot, limit: 100, timeoutMs: 5000 });
}

function take(cluster: Cluster, at = 3): SnapshotAnswer {
  return cluster.run(at, step(Take))!.snapshot!;
}

/** Returns the keys of `default` with their values; null for a part that is gone. */
function recordsOf(cluster: Cluster, { id, parts }: SnapshotAnswer, at = 3): (string | null)[] {
  return parts.flatMap(({ server, buckets }) => {
    const page = cluster.run(at, step(Read, { id, server, end: RESERVED }, buckets[0]))!;
    return page.found
      ? page.records.map(({ key, value }) => `${key}=${Buffer.from(value)}`)
      : [null];
  });
}

/** Two logs, whose snapshots server 3 takes. Its requests reach server 2 after `delayMs`. */
class DistantPrimary {
  readonly cluster = two();
  private readonly delayed = new Set<{ readonly dueMs: number; readonly send: () => void }>();

  constructor(public delayMs: number) {
    const { cluster, delayed } = this;
    const taker = cluster.node(3);
    const forward = taker.forward.bind(taker);
    taker.forward = (to, request, operation) => {
      const send = (): void => forward(to, request, operation);
      if (to === 2) delayed.add({ dueMs: cluster.now + this.delayMs, send });
      else send();
    };
  }

  /** Lets time pass while clients write to both logs. */
  pass(ms: number): void {
    const { cluster, delayed } = this;
    for (const untilMs = cluster.now + ms; cluster.now < untilMs;) {
      cluster.submit(1, cluster.set('a', 'x'));
      cluster.submit(2, cluster.set('b', 'x'));
      cluster.pass(1);
      for (const one of delayed) if (one.dueMs <= cluster.now && delayed.delete(one)) one.send();
    }
  }
}

/** Returns how long a write to the log of server 1 waits, ms. */
function waitOfWrite(cluster: Cluster): number {
  const sinceMs = cluster.now;
  const request = cluster.submit(1, cluster.set('a', 'x'));
  while (!cluster.results.has(request)) cluster.pass(1);
  return cluster.now - sinceMs;
}

describe('a snapshot with a distant primary', () => {
  test.each([100, 500, 1900])('succeeds under writes at a round trip of %i ms', (roundMs) => {
    const distant = new DistantPrimary(roundMs);
    const request = distant.cluster.submit(3, step(Take));
    distant.pass(4 * roundMs);
    expect(distant.cluster.results.get(request)?.code).toBe(Code.Ok);
  });

  test('succeeds although a retry begins while only one log rests', () => {
    const distant = new DistantPrimary(300);
    const { cluster } = distant;
    cluster.run(1, step(Pause, { id: 'failed', pauseMs: 300 }));
    // At this interval, the two logs could pause in turns for ever.
    const requests = Array.from({ length: 8 }, () => {
      const request = cluster.submit(3, step(Take));
      distant.pass(700);
      return request;
    });
    expect(requests.map((request) => cluster.results.get(request)?.code)).toContain(Code.Ok);
  });

  test('has the short pause if only its first round was slow', () => {
    const distant = new DistantPrimary(500);
    distant.cluster.submit(3, step(Take));
    distant.delayMs = 20;
    distant.pass(520);
    // The pause never reaches server 2, so that of server 1 runs out.
    const waitedMs = waitOfWrite(distant.cluster);
    expect(waitedMs).toBeGreaterThanOrEqual(PAUSE_MS.least);
    expect(waitedMs).toBeLessThan(PAUSE_MS.least + 40);
  });
});

describe('a snapshot', () => {
  test('stays as it was until it is released, and delays no later write', () => {
    const cluster = two();
    for (const key of 'ab') cluster.run(3, cluster.set(key, 'old'));
    const snapshot = take(cluster);
    for (const key of 'ab') expect(cluster.run(3, cluster.set(key, 'new'))?.code).toBe(Code.Ok);
    expect(recordsOf(cluster, snapshot)).toEqual(['a=old', 'b=old']);
    cluster.run(3, step(Release, { id: snapshot.id, server: 2 }));
    expect(recordsOf(cluster, snapshot)).toEqual(['a=old', null]);
  });

  test('has all of a committed transaction that a participant has not resolved', () => {
    const cluster = two();
    cluster.run(3, cluster.set('b', 'old'));
    cluster.lost = ({ message }) => message.type === 'decide';
    cluster.run(1, cluster.setr([write('a'), { ...write('b'), value: null }]));
    expect(recordsOf(cluster, take(cluster))).toEqual(['a=x']);
  });

  test('has nothing of a transaction that is not decided', () => {
    const cluster = two();
    cluster.lost = ({ message }) => message.type === 'vote';
    cluster.run(1, cluster.setr([write('a'), write('b')]));
    expect(recordsOf(cluster, take(cluster))).toEqual([]);
  });

  test('has a write under a lock that only the log of the lock has committed', () => {
    const { cluster, far } = spread();
    const taken = answerOf(cluster, 1, asked(transaction([put('lock', '')]), 1000))!.ordered!;
    const lock = { key: `${PREFIX}lock`, value: null, condition: ConditionKind.IfHeld };
    const under = cluster.setr([{ ...lock, ifVersion: taken.revision }, write(far)]);
    cluster.lost = ({ message }) => message.type === 'decide';
    const context = { ...NO_CONTEXT, epoch: 1 };
    expect(cluster.run(3, Object.assign(under, { context }))?.code).toBe(Code.Ok);
    expect(recordsOf(cluster, take(cluster))).toEqual([`${far}=x`]);
  });

  test('is read from a server that is no longer the primary, and is gone after a restart', () => {
    const cluster = threeServers();
    cluster.run(1, cluster.set('a', 'old'));
    const snapshot = take(cluster);
    cluster.adopt(viewOf(2, rowOf(2, [2, 3]), [1, 2, 3]));
    cluster.pass(1000);
    expect(recordsOf(cluster, snapshot)).toEqual(['a=old']);
    cluster.restart(1, 2);
    expect(recordsOf(cluster, snapshot)).toEqual([null]);
  });

  test('pauses no log while another one is unavailable', () => {
    const cluster = two();
    cluster.isCut = (_, to) => to === 2;
    expect(cluster.run(3, step(Take))).toBeUndefined();
    expect(cluster.run(1, cluster.set('a', 'x'))?.code).toBe(Code.Ok);
  });

  test('is read past a damaged record of which the server has the only copy', () => {
    const cluster = new Cluster([1]);
    cluster.adopt(viewOf(1, rowOf(1, [1]), [1]));
    cluster.pass(300);
    for (const key of 'abc') cluster.run(1, cluster.set(key, key));
    cluster.node(1).store.damaged.add('b');
    const { id } = take(cluster, 1);
    const { records } = cluster.run(1, step(Read, { id, server: 1 }))!;
    expect(records.map(({ key, version }) => `${key} ${version > 0}`)).toEqual([
      'a true',
      'b false',
      'c true',
    ]);
  });

  test('is given up if another replica has a damaged record, and the next one has it', () => {
    const cluster = threeServers();
    cluster.run(1, cluster.set('a', 'x'));
    cluster.node(1).store.damaged.add('a');
    const read = () => answerOf(cluster, 1, step(Read, { id: take(cluster, 1).id, server: 1 }));
    expect(read()).toMatchObject({ code: Code.Ok, found: false });
    cluster.pass(1000);
    expect(read()?.records).toMatchObject([{ key: 'a', value: { length: 1 } }]);
  });
});

describe('a pause', () => {
  test('ends by itself, lets reads pass, and is void once the log has committed', () => {
    const cluster = threeServers();
    const { sequence } = cluster.run(1, step(Pause, { id: 'a' }))!.snapshot!.parts[0]!;
    const request = cluster.submit(1, cluster.set('a', 'x'));
    expect(cluster.run(1, cluster.get('a'))).toMatchObject({ code: Code.Ok, found: false });
    expect(cluster.results.has(request)).toBe(false);
    cluster.pass(PAUSE_MS.least);
    expect(cluster.results.get(request)?.code).toBe(Code.Ok);
    expect(cluster.run(1, step(Keep, { id: 'a', sequence }))?.code).toBe(Code.Unavailable);
    expect(cluster.node(1).kept.size).toBe(0);
  });

  test('lasts at most 2 s, whatever is requested', () => {
    const cluster = threeServers();
    cluster.run(1, step(Pause, { id: 'a', pauseMs: 2 ** 32 - 1 }));
    expect(waitOfWrite(cluster)).toBe(2000);
  });

  test('delays no write for 200 ms, however often it is requested', () => {
    const cluster = two();
    let worstMs = 0;
    for (let round = 0; round < 30; round += 1) {
      const startMs = cluster.now;
      const request = cluster.submit(1, cluster.setr([write('a'), write('b')]));
      while (!cluster.results.has(request)) {
        // The coordinator's log pauses later, so that a transaction meets both pauses.
        cluster.submit(2, step(Pause, { id: `${cluster.now}` }, 1));
        if (cluster.now - startMs >= PAUSE_MS.least - 20)
          cluster.submit(1, step(Pause, { id: 'a' }));
        cluster.pass(1);
      }
      worstMs = Math.max(worstMs, cluster.now - startMs);
    }
    expect(worstMs).toBeGreaterThan(PAUSE_MS.least);
    expect(worstMs).toBeLessThanOrEqual(200);
  });
});

test('versions continue above the floor of the view, also at the next primary', () => {
  const cluster = threeServers();
  const floored = (epoch: number, replicas: number[], versionFloor: number): void => {
    const view = viewOf(epoch, rowOf(replicas[0]!, replicas), [1, 2, 3]);
    cluster.adopt({ ...view, parameters: { ...view.parameters, versionFloor } });
    cluster.pass(1000);
  };
  floored(2, [1, 2, 3], 1e9);
  expect(cluster.run(1, step(Check))?.snapshot?.parts).toMatchObject([{ version: 1e9 }]);
  floored(3, [3, 1, 2], 2e9);
  expect(cluster.run(3, cluster.set('a', 'x'))?.version).toBe(2e9 + 1);
});

test('a snapshot has the last write of a group that is decided, but not resolved', () => {
  const cluster = two();
  contending(cluster, 4);
  cluster.lost = ({ message }) => message.type === 'decide';
  cluster.pass(100);
  expect(recordsOf(cluster, take(cluster))).toEqual(['a=3', 'b=3']);
});
