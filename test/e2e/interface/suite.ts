// The one suite of the public interface. It runs on every kind of namespace and of deployment.
import { describe, jest } from '@jest/globals';

import { callCases } from './calls.js';
import { keyCases } from './keys.js';
import { kindCases } from './kinds.js';
import { lockCases } from './locks.js';
import { rangeCases } from './ranges.js';
import { type Deployment, Stage } from './stage.js';
import { transactionCases } from './transactions.js';
import { watchCases } from './watches.js';

export function interfaceSuite(start: () => Promise<Deployment>): void {
  jest.setTimeout(120_000);
  const stage = new Stage(start);
  describe('keys', () => keyCases(stage));
  describe('transactions', () => transactionCases(stage));
  describe('ranges', () => rangeCases(stage));
  describe('watches', () => watchCases(stage));
  describe('locks', () => lockCases(stage));
  describe('calls', () => callCases(stage));
  describe('kinds', () => kindCases(stage));
}
