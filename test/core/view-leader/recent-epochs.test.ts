import { expect, test } from '@jest/globals';

import { RecentEpochs } from '../../../src/core/view-leader/recent-epochs.js';
import { NO_VIEW, type ViewDelta } from '../../../src/core/view/view.js';

test.each([
  [1, 1000],
  [1000, 20],
  [30_000, 1],
])('of epochs with %i events each, the newest %i are kept', (count, kept) => {
  const recent = new RecentEpochs(NO_VIEW);
  const events = Array.from({ length: count }, (_, server) => {
    return { kind: 'server-back', server } as const;
  });
  const delta = { members: [] } as unknown as ViewDelta;
  for (let epoch = 1; epoch <= 1500; epoch += 1) recent.add(delta, { ...NO_VIEW, epoch }, events);
  const epochs = recent.between(0, Infinity).map(({ epoch }) => epoch);
  expect([epochs.length, epochs.at(-1)]).toEqual([kept, 1500]);
});
