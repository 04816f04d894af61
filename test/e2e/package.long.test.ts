// What a program gets that installs the client: types, an ES module and CommonJS.
import { execFileSync } from 'node:child_process';
import process from 'node:process';

import { expect, jest, test } from '@jest/globals';

import { compile, examplesIn, projectWith } from './example-project.js';
import { startCluster } from './support.js';

jest.setTimeout(120_000);

const PROGRAM = `
import { connect, type KvsClient, KvsError, DELETE } from '@kvsdb/client';
export async function count(name: string): Promise<number> {
  const kvs: KvsClient = await connect({ addresses: '127.0.0.1:7400' });
  const read = await kvs.get(name);
  const { version } = await kvs.set(name, 'more', { ifVersion: read?.version ?? 0 });
  return version + Number(read?.value.toString('utf8'));
}
void connect('nothing://').catch((error: unknown) => {
  const made: string = error instanceof KvsError ? error.code : '';
  process.stdout.write(\`\${typeof connect} \${typeof DELETE} \${made}\`);
});
`;

test.each([
  ['an ES module', 'program.mts', 'program.mjs', 'nodenext'],
  ['CommonJS', 'program.cts', 'program.cjs', 'nodenext'],
  ['CommonJS, with the rules of Node.js 16', 'program.cts', 'program.cjs', 'node16'],
])('%s', (_name, source, made, rules) => {
  const directory = projectWith(source, PROGRAM);
  compile(directory, source, rules);
  const said = execFileSync(process.execPath, [made], { cwd: directory, encoding: 'utf8' });
  expect(said).toBe('function symbol INVALID');
});

test('the examples in docs/ordered.md run', async () => {
  const cluster = await startCluster(3);
  const examples = examplesIn('docs/ordered.md').join('\n');
  const program = examples.replace('connect()', `connect('${cluster.leaderAddress}')`);
  const directory = projectWith('example.mts', program);
  compile(directory, 'example.mts', 'nodenext');
  const options = { cwd: directory, encoding: 'utf8', timeout: 60_000 } as const;
  const said = execFileSync(process.execPath, ['example.mjs'], options);
  expect(said).toBe(
    'services/web/10.0.0.7 port 80\n10000 1\nscheduler: 10.0.0.7\nscheduler: none\nLOCK_TIMEOUT\nallowed\nchanged\nresize\n',
  );
});
