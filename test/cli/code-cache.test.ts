// A program starts even if V8 rejects its code cache, so no other test would notice that.
import { execFileSync } from 'node:child_process';
import process from 'node:process';

import { expect, test } from '@jest/globals';

const SPY = `
const vm = require('node:vm');
vm.Script = class extends vm.Script {
  constructor(...args) {
    super(...args);
    console.log('rejected:', this.cachedDataRejected);
  }
};
console.log('requires ES modules:', process.features.require_module);
const [program] = process.argv.splice(1, 1, 'script', '--version');
require(program);`;

test.each(['client', 'server', 'viewleader'])('kvs-%s starts from its code cache', (name) => {
  const args = ['-e', SPY, `./bin/kvs-${name}.js`];
  const said = execFileSync(process.execPath, args, { encoding: 'utf8' });
  // The build writes no cache on Node.js 21 to 22.11.
  expect(said.includes('rejected: false')).toBe(said.includes('requires ES modules: true'));
});
