// A copy keeps its progress (M1), and no copy is deleted before its successors are in sync (M2).
import { describe, expect, jest, test } from '@jest/globals';

import type { CopyPage, CopyRequest } from '../../../src/core/protocol/messages.js';
import type { Completion } from '../../../src/core/protocol/outbox.js';
import { type LogRow, type Member, MemberState } from '../../../src/core/view/view.js';
import { Cluster, Node, threeServers } from '../cluster.js';
import { following, LOG, rowOf, viewOf, withBuckets } from '../views.js';

/** Three pages. */
const RECORDS = 5000;
const TARGET = [1, 2, 4];

/** Three servers with records and logs that keep nothing, and an empty fourth one. */
class Move {
  readonly cluster: Cluster = threeServers();
  /** The pages that have arrived. Those beyond `mostPages` are lost. */
  readonly pages: (CopyPage & { from: number })[] = [];
  mostPages = Infinity;
  cutOff = 0;

  constructor() {
    const { cluster } = this;
    for (let at = 0; at < RECORDS; at += 1) cluster.submit(1, cluster.set(`k${at}`, 'v'));
    cluster.pass(500);
    cluster.nodes.set(4, new Node(cluster, 4, 1));
    for (const node of cluster.nodes.values()) node.forgets = true;
    cluster.lost = ({ from, to, message }) => {
      if (to === this.cutOff) return true;
      if (message.type !== 'copyPage' || message.isRefused) return false;
      if (this.pages.length >= this.mostPages) return true;
      this.pages.push({ ...message, from });
      return false;
    };
  }

  /** `third`: what is special about server 3. */
  adopt(row: LogRow, third: Partial<Member> = {}, rebalancePaused = false): void {
    const view = viewOf(row.epoch, row, [1, 2, 3, 4]);
    const members = new Map(view.members).set(3, { ...view.members.get(3)!, ...third });
    this.cluster.adopt({ ...view, members, parameters: { ...view.parameters, rebalancePaused } });
    this.cluster.pass(1500);
  }

  /** Gives the bucket to a new log, as a split or a merge does. */
  regroup(former: LogRow): void {
    for (const node of this.cluster.nodes.values()) node.forgets = false;
    const next = { ...former, log: LOG + 1, epoch: former.epoch + 1 };
    this.adopt(following([former], [next])[0]!);
    this.adopt({ ...next, epoch: next.epoch + 1 });
  }

  get sent(): string[] {
    return this.pages.flatMap(({ records }) => records.map(({ key }) => key));
  }

  recordsOn(server: number): string[] {
    const { records } = this.cluster.node(server).store.page(0, '', Infinity);
    return records.map(({ key, value, version }) => `${key}=${value.join()}@${version}`);
  }

  isProposed(learner: number): boolean {
    const all = Array.from(this.cluster.nodes.values()).flatMap((one) => one.toLeaderMessages);
    return all.some((message) => message.type === 'reconfigure' && message.admit === learner);
  }
}

function halfway(): Move {
  const move = new Move();
  move.mostPages = 1;
  move.adopt(rowOf(2, [1, 2, 3], TARGET));
  return move;
}

describe('the pages of one request', () => {
  /** A move whose pages have 50 records. Those of the first long request are kept back. */
  function streaming(rebalanceRateBytes = 2 ** 30) {
    const move = new Move();
    const { cluster } = move;
    for (const server of [1, 2, 3]) {
      const { store } = cluster.node(server);
      const scan = store.scan.bind(store);
      store.scan = (request) => scan(request.isBulk ? { ...request, records: 50 } : request);
    }
    const { lost } = cluster;
    const kept: Cluster['packets'] = [];
    const requests: CopyRequest[] = [];
    cluster.lost = (packet) => {
      const { message } = packet;
      if (message.type === 'copyRequest') requests.push(message);
      const long = requests.find(({ totalBytes, bytes }) => totalBytes >= 4 * bytes);
      const isKept = message.type === 'copyPage' && message.id === long?.id;
      return isKept ? kept.push(packet) > 0 : lost(packet);
    };
    const view = viewOf(2, rowOf(2, [1, 2, 3], TARGET), [1, 2, 3, 4]);
    cluster.adopt({ ...view, parameters: { ...view.parameters, rebalanceRateBytes } });
    while (kept.length === 0 && !move.isProposed(4)) cluster.pass(20);
    const deliver = (pages: Cluster['packets']): void => {
      const node = cluster.node(4);
      for (const { from, message } of pages) node.machine.peer(from, message, cluster.now, node);
    };
    const { state } = cluster.node(4).machine.held().get(LOG)!;
    return { move, kept, requests, deliver, state };
  }
  const pageIn = (packet?: Cluster['packets'][0]) => packet!.message as CopyPage;

  test('leave without waiting for the learner, and are at most 8 MiB', () => {
    const { move, kept, requests } = streaming();
    expect(kept.map((one) => pageIn(one).hasNext)).toEqual([true, true, true, false]);
    move.cluster.pass(5000);
    expect(Math.max(...requests.map(({ totalBytes }) => totalBytes))).toBe(8 * 2 ** 20);
  });

  test('are applied in key order, however they arrive', () => {
    const { kept, deliver, state } = streaming();
    deliver([kept[3]!, kept[1]!, kept[1]!, kept[0]!, kept[0]!]);
    expect(state.cursor).toBe(pageIn(kept[1]).end);
    deliver([kept[2]!]);
    expect(state.cursor).toBe(pageIn(kept[3]).end);
  });

  test('leave no gap if one is lost', () => {
    const { move, kept, deliver } = streaming();
    deliver(kept.toSpliced(1, 1));
    move.cluster.pass(5000);
    expect(move.isProposed(4)).toBe(true);
    expect(move.recordsOn(4)).toEqual(move.recordsOn(1));
  });

  test('overwrite no write that commits between them (D2)', () => {
    const { move, kept, deliver } = streaming();
    const { cluster } = move;
    deliver(kept.slice(0, 1));
    cluster.run(1, cluster.set(pageIn(kept[3]).records[0]!.key, 'newer'));
    cluster.run(1, cluster.set('k0', 'commits the former write on the learner'));
    cluster.pass(100);
    deliver(kept.slice(1));
    cluster.pass(5000);
    expect(move.recordsOn(4)).toEqual(move.recordsOn(1));
  });

  test('are a single one at a low rate', () => {
    const { requests } = streaming(100_000);
    expect(requests.length).toBeGreaterThanOrEqual(RECORDS / 50);
  });
});

describe('stored rows', () => {
  function withRows(protocol: number, damaged: readonly string[] = []): Move {
    const move = new Move();
    const { cluster } = move;
    for (const node of cluster.nodes.values()) node.store.sendsRows = true;
    for (const key of damaged) cluster.node(3).store.damaged.add(key);
    const view = viewOf(2, rowOf(2, [1, 2, 3], TARGET), [1, 2, 3, 4]);
    cluster.adopt({ ...view, parameters: { ...view.parameters, protocol } });
    cluster.pass(10_000);
    expect(move.isProposed(4)).toBe(true);
    expect(move.recordsOn(4)).toEqual(move.recordsOn(1));
    expect(cluster.node(4).store.copied.size).toBe(0);
    return move;
  }

  test.each([
    [1, RECORDS],
    [2, 0],
  ])('C1: are sent from protocol version 2 on: version %i', (protocol, records) => {
    expect(withRows(protocol).sent).toHaveLength(records);
  });

  test('D7: that are damaged are not stored, and their donor repairs them', () => {
    const { cluster, pages } = withRows(2, ['k10']);
    expect(cluster.node(3).store.damaged.size).toBe(0);
    expect(pages.at(-1)!.rows.length).toBeGreaterThan(0);
  });
});

describe('a copy that has begun', () => {
  test.each<[string, (move: Move) => void]>([
    ['a new epoch', (move) => move.adopt(rowOf(3, [1, 2], TARGET))],
    ['a new primary', (move) => move.adopt(rowOf(3, [2, 1, 3], TARGET))],
    ['a restart of the primary', ({ cluster }) => cluster.restart(1, 2)],
    ['the loss of both secondaries', (move) => move.adopt(rowOf(3, [1], TARGET))],
    [
      'writes that no log keeps',
      (move) => {
        move.cutOff = 4;
        for (const key of ['k0', 'k999']) move.cluster.run(1, move.cluster.delete(key));
        move.cutOff = 0;
      },
    ],
  ])('receives no record twice after %s', (_, disturb) => {
    const move = halfway();
    disturb(move);
    expect([move.pages.length, move.isProposed(4)]).toEqual([1, false]);
    move.mostPages = Infinity;
    move.cluster.pass(10_000);
    expect(move.isProposed(4)).toBe(true);
    expect(move.recordsOn(4)).toEqual(move.recordsOn(1));
    expect(move.sent).toHaveLength(new Set(move.sent).size);
  });

  test('continues at its cursor in the next log', () => {
    const move = halfway();
    move.regroup(rowOf(2, [1, 2, 3], TARGET));
    move.mostPages = Infinity;
    move.cluster.pass(20_000);
    expect(move.recordsOn(4)).toEqual(move.recordsOn(1));
    expect(move.pages.reduce((read, { total }) => read + total, 0)).toBe(RECORDS);
    const admission = expect.objectContaining({ admit: 4, recordsSent: RECORDS });
    expect(move.cluster.node(1).toLeaderMessages).toContainEqual(admission);
  });

  test('counts the records that it received before a crash', () => {
    const move = halfway();
    const { cluster } = move;
    cluster.restart(4, 2);
    cluster.register();
    move.mostPages = Infinity;
    cluster.pass(10_000);
    const admission = expect.objectContaining({ admit: 4, recordsSent: move.sent.length });
    expect(cluster.node(1).toLeaderMessages).toContainEqual(admission);
  });

  test('takes writes on both sides of its cursor', () => {
    const move = halfway();
    const { cluster } = move;
    for (const key of ['a', 'k1', 'k998', 'z']) cluster.run(1, cluster.set(key, 'new'));
    for (const key of ['k0', 'k999']) cluster.run(1, cluster.delete(key));
    move.mostPages = Infinity;
    cluster.pass(10_000);
    expect(move.recordsOn(4)).toEqual(move.recordsOn(1));
    expect(new Set(move.pages.map(({ from }) => from)).size).toBeGreaterThan(1);
  });

  test('is reported as unfinished, without a position in the log (D6)', () => {
    const { toLeaderMessages } = halfway().cluster.node(4);
    const last = toLeaderMessages.findLast(({ type }) => type === 'heartbeat');
    expect(last).toMatchObject({ copies: [{ last: 0, records: 2048 }], records: 2048 });
  });
});

test('a shared pass ends although the replicas of its logs differ for a moment', () => {
  const all = [1, 2, 3, 4];
  const cluster = new Cluster(all);
  const adopt = (epoch: number, target: number[], second = [1, 2, 3]): void => {
    const rows = [rowOf(epoch, [1, 2, 3], target), withBuckets(rowOf(epoch, second, target), [1])];
    cluster.adopt(viewOf(epoch, rows, all));
  };
  adopt(1, [1, 2, 3]);
  cluster.pass(1000);
  const learner = cluster.node(4);
  for (const node of cluster.nodes.values()) node.forgets = true;
  const writeBack = jest.spyOn(learner, 'writeBack').mockImplementation(() => undefined);
  adopt(2, all);
  cluster.pass(2000);
  const tokens = writeBack.mock.calls.flat();
  expect(tokens).toHaveLength(1);
  writeBack.mockRestore();
  for (const node of cluster.nodes.values()) node.forgets = false;
  // No tick comes between the two views.
  adopt(3, all, [1, 2]);
  learner.writeBack(tokens[0]!);
  cluster.settle();
  adopt(4, all);
  cluster.pass(3000);
  const held = Array.from(learner.machine.held().values());
  expect(held.map(({ state }) => state.isPartial)).toEqual([false, false]);
});

test('a server that was away for longer than the log reaches receives only what it missed', () => {
  const move = new Move();
  const { cluster } = move;
  move.cutOff = 3;
  move.adopt(rowOf(2, [1, 2], [1, 2, 3]));
  for (const key of ['a', 'k4000']) cluster.run(1, cluster.set(key, 'new'));
  cluster.run(1, cluster.delete('k7'));
  move.cutOff = 0;
  cluster.pass(5000);
  expect([move.sent, move.isProposed(3)]).toEqual([['a', 'k4000'], true]);
  expect(move.recordsOn(3)).toEqual(move.recordsOn(1));
});

test.each([
  ['compares nothing', true],
  ['compares its records if the commit of the end is lost', false],
])('in the next log, a learner with a complete copy %s', (_, isTold) => {
  const move = new Move();
  const { cluster } = move;
  const row = rowOf(2, [1, 2], [1, 2, 3]);
  move.adopt(row);
  const { lost } = cluster;
  cluster.lost = (packet) => {
    const { to, message } = packet;
    const isCommit = message.type === 'prepare' && message.log === LOG && message.run === null;
    return (to === 3 && isCommit && !isTold) || lost(packet);
  };
  move.regroup(row);
  const admission = expect.objectContaining({ admit: 3, log: LOG + 1 });
  expect(cluster.node(1).toLeaderMessages).toContainEqual(admission);
  expect(move.pages.length === 0).toBe(isTold);
});

test('a server that has left the set and the target keeps its copy until all targets are in sync', () => {
  const move = new Move();
  move.adopt(rowOf(2, [1, 2], TARGET));
  expect(move.recordsOn(3)).toHaveLength(RECORDS);
  move.adopt(rowOf(3, TARGET));
  expect(move.recordsOn(3)).toEqual([]);
});

test.each([0, 2, 20])(
  'a learner keeps committed entries that the log has lost %d writes ago, until that is accepted',
  (writes) => {
    const move = new Move();
    const { cluster } = move;
    for (const node of cluster.nodes.values()) node.forgets = false;
    move.cutOff = 1;
    move.adopt(rowOf(2, [2, 3], [1, 2, 3]));
    for (const key of ['a', 'b', 'c']) cluster.run(2, cluster.set(key, 'lost'));
    cluster.pass(500);
    // Server 1 continues without these entries, as after a recovery from an old disk.
    move.cutOff = 3;
    move.adopt(rowOf(3, [1], [1, 3]));
    for (let at = 0; at < writes; at += 1) cluster.run(1, cluster.set(`new${at}`, 'v'));
    move.cutOff = 0;
    cluster.pass(5000);
    expect(move.isProposed(3)).toBe(false);
    expect(move.recordsOn(3)).toHaveLength(RECORDS + 3);
    move.adopt(rowOf(4, [1], [1, 3]), { resumedIn: 4 });
    cluster.pass(5000);
    expect(move.isProposed(3)).toBe(true);
    expect(move.recordsOn(3)).toEqual(move.recordsOn(1));
  },
);

test('a learner reaches the end of a log that commits during each read of it', () => {
  const move = new Move();
  const { cluster } = move;
  const primary = cluster.node(1);
  move.cutOff = 3;
  move.adopt(rowOf(2, [1, 2], [1, 2, 3]));
  const reads: Completion[] = [];
  const complete = primary.machine.complete.bind(primary.machine);
  primary.forgets = false;
  primary.machine.complete = (completion, ...rest) => {
    if (completion.type === 'logRead') reads.push(completion);
    else complete(completion, ...rest);
  };
  move.cutOff = 0;
  for (let round = 0; round < 50; round += 1) {
    cluster.run(1, cluster.set('hot', `${round}`));
    for (const read of reads.splice(0)) complete(read, cluster.now, primary);
    cluster.pass(100);
  }
  expect(move.isProposed(3)).toBe(true);
  expect(move.sent).toEqual([]);
});

const slowness = { epoch: 2, reporter: 1, lagMs: 200, othersMs: 1, strikes: 1, endedAtMs: 0 };

test.each([
  ['slow', 0, { slowness }],
  ['down', RECORDS, { state: MemberState.Down }],
])('a paused move of a log with a replica that is %s copies %i records', (_, records, third) => {
  const move = new Move();
  move.adopt({ ...rowOf(2, [1, 2], TARGET), before: [1, 2, 3] }, third, true);
  expect(move.sent).toHaveLength(records);
});

describe('a server that returns after its replacement', () => {
  function returned(): Move {
    const move = new Move();
    const replaced = { state: MemberState.Replaced };
    move.adopt(rowOf(2, [1, 2], TARGET), replaced);
    move.adopt(rowOf(3, TARGET), replaced);
    move.cluster.run(1, move.cluster.set('a', 'new'));
    move.adopt(rowOf(4, TARGET));
    move.pages.length = 0;
    return move;
  }

  test('receives only what it missed', () => {
    const move = returned();
    move.adopt(rowOf(5, TARGET, [1, 2, 3]));
    expect([move.sent, move.isProposed(3)]).toEqual([['a'], true]);
  });

  test('deletes its copy if it gets no place', () => {
    const move = returned();
    move.cluster.pass(20_000);
    expect(move.recordsOn(3)).toEqual([]);
  });
});

test('a learner applies what it missed in small steps, and is proposed only after that', () => {
  const move = new Move();
  const { cluster } = move;
  for (const node of cluster.nodes.values()) node.forgets = false;
  move.cutOff = 3;
  move.adopt(rowOf(2, [1, 2], [1, 2, 3]));
  for (let at = 0; at < RECORDS; at += 1) cluster.submit(1, cluster.set(`k${at}`, 'new'));
  cluster.pass(500);
  const { machine } = cluster.node(3);
  const { state } = machine.held().get(LOG)!;
  const flush = machine.flush.bind(machine);
  const applied = [state.commitPoint];
  machine.flush = (...inputs) => {
    flush(...inputs);
    if (!move.isProposed(3)) applied.push(state.commitPoint);
  };
  move.cutOff = 0;
  cluster.pass(10_000);
  expect(move.isProposed(3)).toBe(true);
  expect(applied.at(-1)).toBeGreaterThan(state.commitPoint - 1000);
  expect(Math.max(...applied.slice(1).map((end, at) => end - applied[at]!))).toBeLessThan(1000);
});
