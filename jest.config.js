import { rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';

// The directory for what all workers of this run share: see test/support/packages.ts.
const shared = join(tmpdir(), `kvs-test-run-${process.pid}-${Date.now()}`);
process.env.KVS_TEST_RUN = shared;
process.once('exit', () => rmSync(shared, { recursive: true, force: true }));

// It would lead the commands of tests to the developer's own store.
delete process.env.KVS_URL;

/** The files of test/e2e that `make test` runs: each feature once with real processes. */
const FEATURES = [
  'test/e2e/audit.test.ts',
  'test/e2e/backup.test.ts',
  'test/e2e/causal.test.ts',
  'test/e2e/cluster.test.ts',
  'test/e2e/command-line.test.ts',
  'test/e2e/console/calls.test.ts',
  'test/e2e/embedded.test.ts',
  'test/e2e/etcd/json.test.ts',
  'test/e2e/etcd/kv.test.ts',
  'test/e2e/etcd/streams.test.ts',
  'test/e2e/faults/damage.test.ts',
  'test/e2e/faults/slow.test.ts',
  'test/e2e/grpc.test.ts',
  'test/e2e/inside.test.ts',
  'test/e2e/library.test.ts',
  'test/e2e/interface/embedded.test.ts',
  'test/e2e/monitoring/metrics.test.ts',
  'test/e2e/ordered.test.ts',
  'test/e2e/security.test.ts',
  'test/e2e/upgrade/fixtures.test.ts',
  'test/e2e/view-changes/rebalance.test.ts',
  'test/e2e/view-changes/shards.test.ts',
  'test/e2e/view-stores/takeover.test.ts',
  'test/e2e/watch.test.ts',
];

/** Other files that only a complete run has, because they compute or wait for many seconds. */
const LONG = [
  'test/adapters/adapters.test.ts',
  'test/core/ordered/blocks.test.ts',
  'test/core/ordered/history.test.ts',
  'test/core/ordered/large.test.ts',
  'test/core/replication/successors.test.ts',
  'test/core/replication/voided.test.ts',
  'test/core/server/scrub.test.ts',
  'test/core/server/shares.test.ts',
  'test/core/transactions/leases.test.ts',
  'test/core/transactions/silent-participant.test.ts',
  'test/core/watches/watchers.test.ts',
  'test/storage/engine/value-files.test.ts',
  'test/storage/reclaimer.test.ts',
  'test/packages/newcomer.test.ts',
  'test/packages/packages.test.ts',
  'test/packages/release.test.ts',
  'test/storage/storage-error.test.ts',
  'test/tools/harness/temporary-clusters.test.ts',
  'test/tools/sim/links.test.ts',
  'test/tools/sim/shrink.test.ts',
  'test/tools/sim/slow-servers.test.ts',
  'test/tools/sim/slow.test.ts',
  'test/tools/sim/steps.test.ts',
  'test/transport/budgets.test.ts',
  'test/transport/leader-finder.test.ts',
  'test/transport/memory.test.ts',
  'test/transport/streams/both-ways.test.ts',
  'test/transport/streams/slow-link.test.ts',
];

/** The files for each value of SUITE. Without it, the run is complete. */
const SUITES = {
  quick: ['test/{core,wire}/**/*.test.ts', 'test/tidy.test.ts'],
  short: ['test/!(e2e)/**/*.test.ts', 'test/tidy.test.ts', ...FEATURES],
};
const suite = SUITES[process.env.SUITE];
const fromRoot = (path) => `<rootDir>/${path}`;

/** Needs NODE_OPTIONS=--experimental-vm-modules: `make test` or `npm test` set it. */
export default {
  testEnvironment: '<rootDir>/test/support/environment.js',
  roots: ['<rootDir>/test'],
  testMatch: (suite ?? ['test/**/*.test.ts']).map(fromRoot),
  testPathIgnorePatterns: suite ? LONG : [],
  // A worker keeps the modules of all files that it has run, which slows its garbage collection.
  workerIdleMemoryLimit: '500MB',
  setupFilesAfterEnv: ['<rootDir>/test/support/property-seed.js'],
  testTimeout: 60_000,
  extensionsToTreatAsEsm: ['.ts'],
  // Sources import each other as `./name.js`, which is what tsc leaves in dist.
  moduleNameMapper: { '^(\\.{1,2}/.*)\\.js$': '$1' },
  transform: {
    '^.+\\.ts$': [
      '@swc/jest',
      {
        jsc: {
          parser: { syntax: 'typescript' },
          target: 'es2023',
          transform: { verbatimModuleSyntax: true, useDefineForClassFields: false },
        },
        module: { type: 'es6' },
        sourceMaps: 'inline',
      },
    ],
  },
  reporters: ['default', '<rootDir>/test/support/plain-reporter.js'],
  watchman: false,
};
