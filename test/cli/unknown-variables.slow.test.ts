import { execFile } from 'node:child_process';
import process from 'node:process';
import { promisify } from 'node:util';

import { expect, test } from '@jest/globals';
import type { Command } from 'commander';

import { addCommands, processSurroundings } from '../../src/cli/client/client-main.js';
import { makeProgram } from '../../src/cli/options.js';
import { unknownVariables } from '../../src/cli/unknown-variables.js';

const warningsFor = (names: readonly string[]): string[] =>
  unknownVariables(Object.fromEntries(names.map((name) => [name, 'secret'])));
const variablesIn = (help: string): string[] => help.match(/KVS_\w+/g) ?? [];
const helpOf = (command: Command): string =>
  command.helpInformation() + command.commands.map(helpOf).join('');

test.each([
  ['KVS_CERT_DIR', 'did you mean KVS_CERTS_DIR?'],
  ['KVS_VIEWSTORE', 'did you mean KVS_VIEW_STORE?'],
  ['kvs_leader', 'did you mean KVS_LEADER?'],
  ['KVS_TOKEN', 'did you mean KVS_TOKEN_FILE?'],
  ['KVS_LEADER_PORT', 'did you mean KVS_LEADER?'],
  ['KVS_', '--help lists the variables'],
])('%s: %s', (name, hint) => {
  expect(warningsFor([name])).toEqual([`unknown variable ${name} is ignored; ${hint}`]);
});

test('a value that has become part of the name is not shown', () => {
  expect(warningsFor(['KVS_URL: secret'])).toEqual([expect.not.stringContaining('secret')]);
});

test('the variables that Kubernetes sets for Services are not reported', () => {
  const ends = ['SERVICE_HOST', 'SERVICE_PORT', 'SERVICE_PORT_GRPC', 'PORT', 'PORT_7400_TCP_ADDR'];
  expect(warningsFor(ends.flatMap((end) => [`KVS_${end}`, `KVS_LEADER_${end}`]))).toEqual([]);
});

test('the variables of all commands are known', () => {
  const program = makeProgram('kvs-client', '');
  addCommands(program, processSurroundings(new AbortController().signal));
  expect(warningsFor(variablesIn(helpOf(program)))).toEqual([]);
});

test.each([
  ['kvs-viewleader', '--check-config'],
  ['kvs-server', '--check-config'],
  ['kvs-client', '--version'],
])(
  '%s reports only the misspelt variable, and knows those of its help',
  async (name, flag) => {
    const env = { KVS_CERT_DIR: 'secret', KVS_LEADER: 'db1', KVS_REPLICAS: '3' };
    const run = (arg: string) =>
      promisify(execFile)(process.execPath, [`bin/${name}.js`, arg], { env });
    const { stderr } = await run(flag);
    expect(stderr).toMatch(/^.*: unknown variable KVS_CERT_DIR .* KVS_CERTS_DIR\?\n$/);
    expect(stderr).not.toContain('secret');
    expect(warningsFor(variablesIn((await run('--help')).stdout))).toEqual([]);
  },
  60_000,
);
