import { test } from '@jest/globals';

import { countWhileOwnersDie } from './killed-owners.js';

test('four processes count while the owner is killed 50 times', async () => {
  await countWhileOwnersDie(50);
}, 900_000);
