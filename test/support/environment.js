import { AsyncLocalStorage } from 'node:async_hooks';
import vm from 'node:vm';

import { TestEnvironment } from 'jest-environment-node';

/** Every `expect` records two stacks, for which Jest allows 100 frames. */
const STACK_FRAMES = 20;

/** Jest leaves one enabled for each file, and every later promise pays for all of them. */
const storages = new Set();
const { run } = AsyncLocalStorage.prototype;
AsyncLocalStorage.prototype.run = function (...args) {
  storages.add(this);
  return run.apply(this, args);
};

/**
 * Jest's environment with an ordinary global object. In its own `vm` context each read of a global
 * is a call into Node.js, which takes a third of the time of tests that compute much.
 */
export default class Environment extends TestEnvironment {
  constructor(config, context) {
    const { createContext } = vm;
    vm.createContext = () => createContext(vm.constants.DONT_CONTEXTIFY);
    super(config, context);
    vm.createContext = createContext;
    this.global.Error.stackTraceLimit = STACK_FRAMES;
  }

  async teardown() {
    for (const storage of storages) storage.disable();
    storages.clear();
    await super.teardown();
  }
}
