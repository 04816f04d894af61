import { rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';

// The directory for what all workers of this run share: packages and clusters.
const shared = join(tmpdir(), `kvs-test-run-${process.pid}-${Date.now()}`);
process.env.TEST_RUN_DIR = shared;
process.once('exit', () => rmSync(shared, { recursive: true, force: true }));

// It would lead the commands of tests to the developer's own store.
delete process.env.KVS_URL;

/** The tier of a test follows from its path. The Makefile sets SUITE; the default is `all`. */
const SUITES = {
  short: ['test/!(*.slow|*.long|*.soak).test.ts', 'test/!(e2e)/**/!(*.slow|*.long|*.soak).test.ts'],
  landing: ['test/**/!(*.long|*.soak).test.ts', 'test/@(core|storage)/**/*.long.test.ts'],
  soak: ['test/*.long.test.ts', 'test/!(core|storage)/**/*.long.test.ts', 'test/**/*.soak.test.ts'],
  all: ['test/**/!(*.soak).test.ts'],
};

/** Needs NODE_OPTIONS=--experimental-vm-modules: `make test` or `npm test` set it. */
export default {
  roots: ['<rootDir>/test'],
  testMatch: SUITES[process.env.SUITE || 'all'].map((path) => `<rootDir>/${path}`),
  // A worker keeps the modules of all files that it has run, which slows its garbage collection.
  workerIdleMemoryLimit: '200MB',
  testSequencer: '<rootDir>/test/support/sequencer.js',
  testTimeout: 60_000,
  extensionsToTreatAsEsm: ['.ts'],
  resolver: '<rootDir>/test/support/resolver.cjs',
  transform: {
    '^.+\\.ts$': [
      '@swc/jest',
      {
        jsc: {
          parser: { syntax: 'typescript' },
          target: 'es2024',
          transform: { verbatimModuleSyntax: true, useDefineForClassFields: false },
        },
        module: { type: 'es6' },
        sourceMaps: true,
      },
    ],
  },
  reporters: ['default', '<rootDir>/test/support/plain-reporter.js'],
  watchman: false,
};
