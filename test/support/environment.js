import { runInContext } from 'node:vm';

import { TestEnvironment } from 'jest-environment-node';

/** Globals that hot code reads, and that no test replaces. */
const BUILT_IN = `Array, ArrayBuffer, BigInt, DataView, Float64Array, Int32Array, JSON, Map, Math,
  Number, Object, Reflect, Set, String, Symbol, Uint8Array, Uint32Array`;

/**
 * Jest's environment with the built-in globals as constants. In a `vm` context each read of a
 * global is a call into Node.js, which takes a third of the time of tests that compute much.
 */
export default class Environment extends TestEnvironment {
  async setup() {
    await super.setup();
    runInContext(`const { ${BUILT_IN} } = globalThis;`, this.getVmContext());
  }
}
