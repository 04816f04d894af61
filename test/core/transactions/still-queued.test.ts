// The answer that lets a client wait longer for a `setr` in the queue of a key (T1).
import { describe, expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import { ConditionKind, Operation } from '../../../src/core/common/operation.js';
import { MemberState } from '../../../src/core/view/view.js';
import type { Cluster } from '../cluster.js';
import { viewOfTwo } from '../views.js';
import { two, write } from './two-logs.js';

/** Returns a cluster in which a transaction locks `b`, until its decision is let through. */
function locked(): Cluster {
  const cluster = two();
  cluster.lost = ({ message }) => message.type === 'decide';
  cluster.run(1, cluster.setr([write('a'), write('b')]));
  return cluster;
}

function setr(cluster: Cluster, keys: string, isQueued = true): Operation {
  const operation = cluster.setr(Array.from(keys, (key) => write(key)));
  return Operation.of({ ...operation, isQueued, timeoutMs: 30_000 });
}

/** Sends a number of attempts, 1.5 s apart, and returns their requests. */
function attempts(cluster: Cluster, operation: Operation, length: number): number[] {
  return Array.from({ length }, () => {
    const request = cluster.submit(1, operation);
    cluster.pass(1500);
    return request;
  });
}

/** Returns the number of the answers that report progress. */
function progress(cluster: Cluster, requests: readonly number[]): number {
  const results = requests.map((request) => cluster.results.get(request));
  return results.filter((result) => result?.code === Code.Unavailable && result.more).length;
}

describe.each([
  ['two logs', 'ab'],
  ['one log', 'b'],
])('a setr of %s', (_, keys) => {
  test('reports progress for each repeat while it is queued, and one attempt commits', () => {
    const cluster = locked();
    const requests = attempts(cluster, setr(cluster, keys), 4);
    expect(progress(cluster, requests)).toBe(3);
    const open = requests.filter((request) => !cluster.results.has(request));
    cluster.lost = () => false;
    cluster.pass(1000);
    expect(open.map((request) => cluster.results.get(request)?.code)).toEqual([Code.Ok]);
  });

  test('reports none to a client that has not asked for it', () => {
    const cluster = locked();
    const requests = attempts(cluster, setr(cluster, keys, false), 3);
    expect(requests.filter((request) => cluster.results.has(request))).toEqual([]);
  });

  test('reports none while it waits for a replica instead of a key', () => {
    const cluster = two();
    cluster.lost = ({ message, to }) => message.type === 'prepareAck' && to === 2;
    const operation = setr(cluster, keys);
    // The lock in the first log is progress.
    attempts(cluster, operation, 2);
    expect(progress(cluster, attempts(cluster, operation, 2))).toBe(0);
  });
});

describe('a setr of two logs reports no progress', () => {
  test('after its participant has fallen silent', () => {
    const cluster = locked();
    const operation = setr(cluster, 'ab');
    attempts(cluster, operation, 1);
    cluster.lost = ({ message }) => message.type === 'decide' || message.type === 'voteProgress';
    expect(progress(cluster, attempts(cluster, operation, 3))).toBe(1);
  });

  test('while its participant waits for a lease instead of a key', () => {
    const cluster = two();
    cluster.lost = ({ message, to }) => message.type === 'beaconAnswer' && to === 2;
    cluster.pass(2000);
    const writes = [write('a'), write('b', ConditionKind.IfVersion, 5)];
    const operation = Operation.of({ ...setr(cluster, 'ab'), writes });
    const [first] = attempts(cluster, operation, 2);
    expect(progress(cluster, attempts(cluster, operation, 2))).toBe(0);
    expect(cluster.results.has(first!)).toBe(false);
  });

  test('while the primary of a participant is down', () => {
    const cluster = locked();
    const operation = setr(cluster, 'ab');
    attempts(cluster, operation, 1);
    const view = viewOfTwo();
    const down = { ...view.members.get(2)!, state: MemberState.Down };
    cluster.adopt({ ...view, epoch: 2, members: new Map(view.members).set(2, down) }, [1]);
    expect(progress(cluster, attempts(cluster, operation, 2))).toBe(0);
  });
});
