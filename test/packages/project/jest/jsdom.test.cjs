/** @jest-environment jsdom */
const scenario = require('../scenario.cjs');

test('the client works in jsdom', () => scenario(require('@kvsdb/client')), 120_000);
