export * from '../../src/client/index.js';
export * from '../../src/embedded/index.js';
export * from '../../src/embedded/testing.js';
