// The shared stores run the same contract in test/e2e/view-stores.
import { describe } from '@jest/globals';

import { LocalViewStore } from '../../src/viewstore/local.js';
import type { ViewStore } from '../../src/viewstore/port.js';
import { afterTest, temporaryDirectory } from '../e2e/support.js';
import { testContract } from './contract.js';

describe('the store in a directory', () => {
  let store: ViewStore;
  testContract({
    // Only one handle can be open, so the rivals share it.
    open: async (handles) => {
      store = await LocalViewStore.open(temporaryDirectory());
      afterTest(() => store.close());
      return Array.from({ length: handles }, () => store);
    },
    restart: async () => {
      await store.close();
      store = await LocalViewStore.open(store.name);
      return store;
    },
  });
});
