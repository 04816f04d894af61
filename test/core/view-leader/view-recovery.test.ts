import { describe, expect, test } from '@jest/globals';

import { MemberState, type View } from '../../../src/core/view/view.js';
import { ViewRecovery } from '../../../src/core/view-leader/view-recovery.js';
import { EPOCHS_SKIPPED } from '../../../src/core/view/later-view.js';
import { Mode, USUAL_HISTORY } from '../../../src/core/view/namespace.js';
import { LeaderHarness } from '../leader-harness.js';
import { rowOf, viewOf } from '../views.js';

const nobody = new Set<string>();

function offer(
  recovery: ViewRecovery,
  server: number,
  view: View | null,
  clusterId = 'test',
): string {
  return recovery.offer({ id: `id-${server}`, clusterId, view });
}

describe('recovering a lost view', () => {
  const older = viewOf(4, rowOf(4, [1, 2, 3]), [1, 2, 3, 4]);
  const newer = viewOf(6, rowOf(6, [2, 3], [2, 3, 1]), [1, 2, 3, 4]);

  test('waits for every server that holds a bucket, or should, in the newest copy', () => {
    const recovery = new ViewRecovery(nobody);
    expect(recovery.missing()).toBeNull();
    offer(recovery, 1, older);
    expect(recovery.missing()).toEqual(['id-2', 'id-3']);
    offer(recovery, 2, newer);
    expect(recovery.result(0)).toBeNull();
    expect(recovery.missing()).toEqual(['id-3']);
    offer(recovery, 3, older);
    const result = recovery.result(7);
    expect(result).toMatchObject({ clusterId: 'test', rows: newer.rows, atMs: 7 });
    expect(result?.epoch).toBe(6 + EPOCHS_SKIPPED);
  });

  test('gives no new namespace a number that only clients may have received (I1)', () => {
    const [lost, recovery] = [new LeaderHarness(older), new ViewRecovery(nobody)];
    for (const server of [1, 2, 3]) offer(recovery, server, older);
    const recovered = new LeaderHarness(recovery.result(0));
    for (const history of [null, USUAL_HISTORY]) {
      const [before, after] = [lost, recovered].map(({ leader }) => {
        const answer = leader.namespaces.create(history ? 'a' : 'b', Mode.Strong, 0, 0, history);
        return answer.ok ? answer.namespace.number : Number.NaN;
      });
      expect(after).toBeGreaterThan(before!);
    }
  });

  test('continues without those that are named, and counts them as down', () => {
    const recovery = new ViewRecovery(new Set(['id-3']));
    offer(recovery, 1, older);
    offer(recovery, 2, newer);
    const members = recovery.result(0)?.members;
    expect(members?.get(3)?.state).toBe(MemberState.Down);
    expect(members?.get(1)?.state).toBe(MemberState.Up);
  });

  test('takes no part from servers of another cluster, new ones, and those without a view', () => {
    const recovery = new ViewRecovery(nobody);
    expect(offer(recovery, 1, null)).toMatch(/no copy of the cluster's configuration/);
    expect(offer(recovery, 9, null, '')).toMatch(/new server/);
    expect(offer(recovery, 1, older)).toBe('');
    const foreign = { ...newer, clusterId: 'other' };
    expect(offer(recovery, 2, foreign, 'other')).toMatch(/belongs to cluster other/);
    expect(recovery.missing()).toEqual(['id-2', 'id-3']);
  });
});
