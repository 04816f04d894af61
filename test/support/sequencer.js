import { readFileSync } from 'node:fs';

/**
 * Runs the files that share clusters together, so that those start once and are not idle. Short
 * files follow the slow ones, so that all workers finish together. Sandboxes come last, because
 * their control groups would take the CPU time of any other test beside them.
 */
export default class Sequencer {
  sort(tests) {
    const ranked = tests.map((test) => {
      const text = readFileSync(test.path, 'utf8');
      const isSlow = /\/(?:e2e|smoke)\/|\.(?:slow|long)\./.test(test.path);
      const rank = text.includes('sharedCluster(') ? 0 : isSlow ? 1 : 2;
      return { test, rank: text.includes('describeInSandbox(') ? 3 : rank, size: text.length };
    });
    return ranked.toSorted((a, b) => a.rank - b.rank || b.size - a.size).map(({ test }) => test);
  }

  /** The order does not depend on earlier runs. */
  cacheResults() {}
}
