// V4: a process dies at a step of a view change.
import { expect, test } from '@jest/globals';

import { isCaughtByChecker } from '../../../src/tools/sim/assertions.js';
import { SABOTAGES } from '../../../src/tools/sim/sabotage/all.js';
import { HONEST } from '../../../src/tools/sim/sabotage/sabotage.js';
import {
  crashAtEveryStep,
  loseAtEveryStep,
  REGROUPINGS,
  SCENES,
  type StepOutcome,
} from '../../../src/tools/sim/steps.js';

function told({ step, what: fault, violations }: StepOutcome): string[] {
  const when = `step ${step.number} (${step.kind} ${step.from} → ${step.to})`;
  return violations.map(({ promise, what }) => {
    return `${when}, ${fault}: ${promise}: ${what}`;
  });
}

async function allOf(outcomes: AsyncIterable<StepOutcome>): Promise<StepOutcome[]> {
  const all: StepOutcome[] = [];
  for await (const outcome of outcomes) all.push(outcome);
  return all;
}

// `make sim-steps` takes every step. These tests take some, and the first of each kind.
test('a crash at a step changes nothing', async () => {
  const outcomes = await allOf(crashAtEveryStep('ring', HONEST, 8));
  expect(outcomes.flatMap(told)).toEqual([]);
  expect(outcomes.length).toBeGreaterThan(40);
  const kinds = new Set(outcomes.map(({ step }) => step.kind));
  for (const kind of ['heartbeat', 'viewUpdate', 'snapshotChunk', 'snapshotAck', 'reconfigure']) {
    expect(kinds).toContain(kind);
  }
});

test.each(SCENES.filter((scene) => scene !== 'ring'))(
  'a crash at a step changes nothing in the scene %s',
  async (scene) => {
    const outcomes = await allOf(crashAtEveryStep(scene, HONEST, Infinity));
    expect(outcomes.flatMap(told)).toEqual([]);
    expect(outcomes.length).toBeGreaterThan(10);
  },
);

test.each(REGROUPINGS)(
  'a %s needs neither the view leader nor a removed server (V3)',
  async (scene) => {
    const outcomes = await allOf(loseAtEveryStep(scene, HONEST, 32));
    expect(outcomes.flatMap(told)).toEqual([]);
    expect(outcomes.length).toBeGreaterThan(10);
  },
);

test.each(['plan-forgotten', 'donor-deletes-early', 'handover-without-tail'])(
  'the sabotage %s is caught at some step',
  async (name) => {
    const sabotage = SABOTAGES.find((known) => known.name === name);
    for await (const { violations } of crashAtEveryStep('ring', sabotage)) {
      if (isCaughtByChecker(violations)) return;
    }
    throw new Error('the sabotage was missed');
  },
);
