import { expect, test } from '@jest/globals';

import { nextMoveStep, type Place } from '../../../src/core/election/move.js';
import { lacksView, NO_RECORD, withView } from '../../../src/core/election/record.js';
import { NO_VIEW } from '../../../src/core/view/view.js';

function recordOf(clusterId: string, epoch = 1) {
  return withView(NO_RECORD, { ...NO_VIEW, clusterId, epoch, atMs: 100 });
}

/** Carries out at most `steps` steps, as a process does before it crashes. Returns the last one. */
function move(places: Record<string, Place>, from: string, to: string, steps = 4): string {
  const step = nextMoveStep(places[from]!, places[to]!, 10);
  if (step.kind === 'done' || step.kind === 'refused') return step.kind;
  const name = step.kind === 'fence' ? from : to;
  places[name] = { name, record: step.record };
  const live = Object.values(places).filter(({ record }) => record.view && record.movedTo === '');
  expect(live.length).toBeLessThanOrEqual(1);
  return steps === 1 ? step.kind : move(places, from, to, steps - 1);
}

function stores(b = NO_RECORD): Record<string, Place> {
  const a = recordOf('one');
  return {
    a: { name: 'a', record: a },
    b: { name: 'b', record: b },
    c: { name: 'c', record: NO_RECORD },
  };
}

test('an interrupted move can only be completed, also on the way back', () => {
  const places = stores();
  expect(move(places, 'a', 'b', 2)).toBe('fence');
  expect(move(places, 'a', 'c')).toBe('refused');
  expect([move(places, 'a', 'b'), move(places, 'a', 'b')]).toEqual(['done', 'done']);
  expect(move(places, 'b', 'a', 2)).toBe('fence');
  expect(move(places, 'a', 'b')).toBe('refused');
  expect(move(places, 'b', 'a')).toBe('done');
  expect(places['a']!.record).toMatchObject({ movedTo: '', view: { clusterId: 'one' } });
});

test.each(['other', 'one'])('a move overwrites no store in which cluster %s runs', (id) => {
  const places = stores(recordOf(id));
  expect(move(places, 'a', 'b')).toBe('refused');
  expect(places).toEqual(stores(recordOf(id)));
});

test('a view of another history is detected although the record has its epoch', () => {
  const record = withView(recordOf('one', 7), { ...NO_VIEW, epoch: 8, atMs: 200 });
  const lacks = (epoch: number, atMs: number): boolean => lacksView(record, epoch, atMs);
  expect([lacks(8, 200), lacks(7, 100), lacks(3, 50)]).toEqual([false, false, false]);
  expect([lacks(9, 300), lacks(8, 150), lacks(7, 90)]).toEqual([true, true, true]);
});
