// Runs the commands and examples of docs/grpc.md. `.ci/install` provides what the blocks that begin
// with "# Install" would download.
import { execFile } from 'node:child_process';
import { cpSync, readFileSync, realpathSync, writeFileSync } from 'node:fs';
import { delimiter, dirname, join } from 'node:path';
import process from 'node:process';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';

import { expect, jest, test } from '@jest/globals';

import { Daemon } from '../../src/embedded/daemon.js';
import { programPath } from '../../src/tools/harness/spawned.js';
import { afterTest, temporaryDirectory } from './support.js';

jest.setTimeout(900_000);

const root = fileURLToPath(new URL('../..', import.meta.url));
const page = readFileSync(join(root, 'docs/grpc.md'), 'utf8');

/** In CI a missing program is a failure. */
const testWith = (program: string) =>
  programPath(program) || process.env['CI'] ? test : test.skip;
const folderOf = (program: string): string => dirname(realpathSync(programPath(program)!));

/** Follows a section of the page in the directory `cwd`, with `folders` first on the PATH. */
async function follow(title: string, cwd: string, folders: string[], variables = {}) {
  const section = page.split(/^## /m).find((one) => one.startsWith(`${title}\n`))!;
  const blocks = Array.from(section.matchAll(/^```\w+\n(.*?)^```$/gms), ([, code = '']) => code);
  expect(blocks).toHaveLength(4);
  const [, example = '', commands = '', printed] = blocks;

  const options = ['--dev', '--listen', '127.0.0.1:0'];
  const server = new Daemon('dev', 'kvs-server', temporaryDirectory(), options, false, [], []);
  afterTest(() => server.kill());
  server.spawn();
  await server.ready(120_000);
  const [, address = ''] = /gRPC clients connect to ([\d.:]+)/.exec(server.logTail())!;

  cpSync(join(root, 'proto'), join(cwd, 'proto'), { recursive: true });
  const file = /^\S+ (\S+)\n/.exec(example)![1]!;
  writeFileSync(join(cwd, file), example.replace('127.0.0.1:2379', address));
  const PATH = [...folders, process.env['PATH']].join(delimiter);
  const env = { PATH, HOME: process.env['HOME'], ...variables };
  const { stdout } = await promisify(execFile)('bash', ['--norc', '-ec', commands], { cwd, env });
  expect(stdout).toBe(printed);
}

testWith('python-grpc')('the section on Python prints what it says', async () => {
  await follow('Python', temporaryDirectory(), [folderOf('python-grpc')]);
});

testWith('go-grpc')('the section on Go prints what it says', async () => {
  const usr = join(folderOf('go-grpc'), '../../..');
  // The libraries of Debian are no modules, so the project is placed by its name.
  const [, name = ''] = /^go mod init (\S+)$/m.exec(page)!;
  const workspace = temporaryDirectory();
  await follow('Go', join(workspace, 'src', name), [folderOf('go-grpc'), join(usr, 'bin')], {
    GO111MODULE: 'off',
    GOPATH: [workspace, join(usr, 'share/gocode')].join(delimiter),
    CGO_ENABLED: '0',
  });
});
