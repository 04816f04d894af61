// A setting means what was written, or is refused.
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';

import { afterAll, expect, test } from '@jest/globals';

import { daemonProgram } from '../../src/cli/daemons/daemon.js';
import { recordLaunch } from '../../src/cli/daemons/launch.js';
import { addLocationOptions } from '../../src/cli/daemons/location.js';
import { readSettings } from '../../src/cli/setting-sources.js';

const directory = mkdtempSync(join(tmpdir(), 'kvs-settings-'));
afterAll(() => rmSync(directory, { recursive: true }));

interface Sources {
  readonly argv?: string[];
  readonly env?: Record<string, string>;
  readonly yaml?: string | Buffer;
}

async function read({ argv = [], env = {}, yaml = '' }: Sources): Promise<Record<string, unknown>> {
  const program = daemonProgram('kvs-server', '').setting('--data-dir <directory>', '');
  addLocationOptions(program);
  const launchOf = recordLaunch(program);
  const config = join(directory, 'settings.yaml');
  writeFileSync(config, yaml);
  Object.assign(process.env, env);
  try {
    await readSettings(program.parse([...argv, '--config', config], { from: 'user' }), argv);
  } finally {
    for (const name of Object.keys(env)) delete process.env[name];
  }
  return { ...program.opts<Record<string, unknown>>(), launch: launchOf('a')?.options };
}

test.each([
  [true, ['true', 'True', 'YES', 'on', '1']],
  [false, ['false', 'False', 'FALSE', 'off', 'No', '0']],
])('a switch is %s for %j', async (insecure, words) => {
  for (const word of words) {
    expect(await read({ yaml: `insecure: ${word}` })).toMatchObject({ insecure });
    const options = await read({ env: { KVS_INSECURE: word }, yaml: `insecure: ${!insecure}` });
    expect(options).toMatchObject({ insecure });
    // The command that starts the server again has the same meaning.
    expect((options['launch'] as string[]).includes('--insecure')).toBe(insecure);
  }
});

test('a flag overrides a variable that is off, and an empty variable is off', async () => {
  const env = { KVS_INSECURE: '' };
  expect(await read({ env })).toMatchObject({ insecure: false });
  expect(await read({ env, argv: ['--insecure'] })).toMatchObject({ insecure: true });
});

test('names in YAML stay text, also in a file of Windows', async () => {
  const yaml = '\uFEFFdata-dir: 2027.10\r\nzone: 01\r\nmachine: 4021e3871902\r\naudit-files: 3\r\n';
  const names = { dataDir: '2027.10', zone: '01', machine: '4021e3871902' };
  expect(await read({ yaml })).toMatchObject({ ...names, auditFiles: 3 });
  expect(await read({ yaml: 'zone: true' })).toMatchObject({ zone: 'true' });
});

test.each<Sources>([
  { env: { KVS_INSECURE: 'disabled' } },
  { env: { KVS_INSECURE: '"false"' } },
  { env: { KVS_INSECURE: 'false\r' } },
  { env: { KVS_DATA_DIR: '"/data"' } },
  { env: { KVS_DATA_DIR: '/data ' } },
  { env: { KVS_DATA_DIR: '/data # the large disk' } },
  { argv: ['--zone', 'a\n9  10.0.0.9  up'] },
  { yaml: 'insecure: maybe' },
  { yaml: 'insecure:' },
  { yaml: 'data-dir: ~' },
  { yaml: 'data-dir: ~/kvs' },
  { yaml: 'zone: [a, b]' },
  { yaml: 'zone: !env ZONE' },
  { yaml: 'zone: |\n  a\n' },
  { yaml: 'zone: a\n---\nzone: b\n' },
  { yaml: Buffer.from('zone: k\xf6ln', 'latin1') },
  { yaml: Buffer.from('\uFEFFzone: a', 'utf16le') },
])('%j is refused', async (sources) => {
  await expect(read(sources)).rejects.toMatchObject({ code: 'USAGE', exitCode: 2 });
});

test.each([
  [['--zone', '--insecure']],
  [['--data-dir', '--certs-dir=/etc/kvs']],
  [['--insecure', '--zone', '--machine=a']],
])('an option without a value does not swallow the next one: %j', async (argv) => {
  await expect(read({ argv })).rejects.toMatchObject({ code: 'USAGE' });
});

test('after "=", a value may look like an option', async () => {
  expect(await read({ argv: ['--zone=--insecure'] })).toMatchObject({ zone: '--insecure' });
});
