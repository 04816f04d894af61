// Advice that needs no cluster. The other situations are in test/e2e/advice.long.test.ts.
import type { Command } from 'commander';
import { execFileSync } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { afterAll, beforeAll, describe, expect, test } from '@jest/globals';

import { addCommands, processSurroundings } from '../../src/cli/client/client-main.js';
import { makeProgram } from '../../src/cli/options.js';
import { wordsOf } from '../../src/cli/shell/words.js';
import { childOf } from '../../src/cli/usage.js';
import { explain } from '../../src/core/reports/problem-texts.js';
import { CertificateFiles } from '../../src/transport/security/certificate-files.js';
import { PROBLEMS } from '../core/reports/problem-samples.js';
import { kvsClient } from './support.js';

const ROOT = fileURLToPath(new URL('../..', import.meta.url));
const folder = mkdtempSync(join(tmpdir(), 'kvs-advice-'));
const certs = join(folder, 'certs');
const read = (...path: string[]): string => readFileSync(join(...path), 'utf8');
const advised = (text: string): string[] => wordsOf(/`(?:kvs-client )?(.*?)`/.exec(text)![1]!);

beforeAll(() => kvsClient(['cert', 'create-cluster', 'db1,10.0.0.1,::1', '--certs-dir', certs]));
afterAll(() => rmSync(folder, { recursive: true }));

test.each(['', 'ann', 'root'])('an error in certs/%s leads to the CA that exists', async (name) => {
  const argv = ['cert', 'create-client', 'ann', '--certs-dir', join(certs, name)];
  const { stderr } = await kvsClient(argv);
  expect(stderr).not.toContain('create-ca');
  expect(await kvsClient([...argv, ...advised(stderr)])).toMatchObject({ code: 0 });
  expect(read(certs, name, 'ca.crt')).toBe(read(certs, 'ca', 'ca.crt'));
});

test('the advice for an expired certificate renews it with the same names', async () => {
  const db1 = join(certs, 'db1');
  const names = () => {
    const { subject, subjectAltName } = new X509Certificate(read(db1, 'node.crt'));
    return { subject, subjectAltName };
  };
  const hint = (): string => {
    try {
      CertificateFiles.ofNode(db1, () => undefined);
      return '';
    } catch (error) {
      return (error as { hint: string }).hint;
    }
  };
  const before = names();
  const place = ['--certs-dir', db1, '--ca', join(certs, 'ca')];
  await kvsClient(['cert', 'create-node', ...place, '--force', '--expires', '1ms']);
  const renew = advised(hint());
  await kvsClient([...renew, ...advised((await kvsClient(renew)).stderr)]);
  expect([hint(), names()]).toEqual(['', before]);
});

/** Returns the arguments of each call of a program, in the blocks and the inline code of a page. */
function callsIn(page: string, program: string): string[][] {
  const call = new RegExp(String.raw`(?<=^ *|[$|;] |\x60|\bkvs )${program} ([^\x60|&>#\n]+)`, 'gm');
  const text = read(ROOT, 'docs', page)
    .replaceAll('\\\n', '')
    .replaceAll('kvs-admin', 'kvs-client');
  return Array.from(text.matchAll(call), ([, line]) => line!.trim().split(/ +/));
}

test.each([
  ['etcd.md', '.'],
  ['security.md', 'certs'],
])('the commands for certificates in %s follow create-cluster', async (page, directory) => {
  const home = join(folder, page);
  await kvsClient(['cert', 'create-cluster', 'HOST', '--certs-dir', join(home, 'certs')]);
  const calls = callsIn(page, 'kvs-client').filter(([command]) => command === 'cert');
  expect(calls).not.toEqual([]);
  for (const words of calls) {
    const cwd = words[1] === 'create-cluster' ? home : join(home, directory);
    const argv = words.map((word, at) =>
      ['--ca', '--certs-dir'].includes(words[at - 1] ?? '') ? join(cwd, word) : word,
    );
    expect([words, await kvsClient(argv)]).toMatchObject([words, { code: 0 }]);
  }
});

describe('the pages for operators', () => {
  const [part] = /^## Operate$[^#]*/m.exec(read(ROOT, 'docs/README.md'))!;
  const pages = part.match(/[\w-]+\.md/g)!;
  const flagsOf = new Map<string, string[]>();
  const client = makeProgram('kvs-client', '');
  addCommands(client, processSurroundings(new AbortController().signal));

  beforeAll(() => {
    for (const program of ['kvs-client', 'kvs-server', 'kvs-viewleader']) {
      const help = execFileSync(process.execPath, [join(ROOT, `bin/${program}.js`), '--help']);
      flagsOf.set(program, String(help).match(/(?<=^ {2}(?:-\w, )?)--?[a-z-]+/gm)!);
    }
  });

  /** Returns the words of a call that name no command or option of the program. */
  function unknownIn(program: string, words: string[]): string[] {
    const flags = [...flagsOf.get(program)!];
    if (program === 'kvs-client') {
      let command: Command = client;
      // Each option of the program itself has a value.
      for (const [at, word] of words.entries()) {
        if (flags.includes(word) || flags.includes(words[at - 1] ?? '')) continue;
        const child = childOf(command, word);
        if (child !== undefined) command = child;
        else if (word.startsWith('-') || command.registeredArguments.length > 0) break;
        else return [word];
      }
      flags.push(...command.options.map(({ long }) => long!));
    }
    return words.filter((word) => /^--?[a-z]/.test(word) && !flags.includes(word.split('=')[0]!));
  }

  test.each([
    ['kvs-client', '--leader a statue', 'statue'],
    ['kvs-client', 'server delete 3', 'delete'],
    ['kvs-client', 'server remove 3 --undo', '--undo'],
    ['kvs-server', '--leader=a --recover', '--recover'],
  ])('could not have `%s %s`', (program, line, word) => {
    expect(unknownIn(program, wordsOf(line))).toEqual([word]);
  });

  test('and the remedies of problems have only commands and options that exist', () => {
    const remedies = PROBLEMS.flatMap(({ problem }) => explain(problem, new Map()).commands);
    expect(remedies).not.toEqual([]);
    for (const [program, ...words] of remedies) {
      expect([words, unknownIn(program!, words)]).toEqual([words, []]);
    }
  });

  test.each(pages)('%s has commands, and they and their options exist', (page) => {
    expect(callsIn(page, 'kvs-client')).not.toEqual([]);
    for (const program of flagsOf.keys()) {
      for (const words of callsIn(page, program)) {
        expect([words, unknownIn(program, words)]).toEqual([words, []]);
      }
    }
  });
});

test('every command and option of kvs-client that a source names exists', async () => {
  const sources = readdirSync(join(ROOT, 'src'), { recursive: true, encoding: 'utf8' });
  const lines = sources
    .filter((path) => path.endsWith('.ts') && !path.startsWith('tools'))
    .flatMap((path) => read(ROOT, 'src', path).match(/(?<=[`']kvs-client )[a-z][^`'\n]*/g) ?? []);
  for (const line of new Set(lines)) {
    const path = /^[a-z-]+(?: [a-z][a-z-]*)?/.exec(line)![0];
    const { stdout } = await kvsClient([...path.split(' '), '--help']);
    const help = stdout.replaceAll(/\|\S+/g, '');
    for (const part of [`Usage: kvs-client ${path}`, ...(line.match(/--[a-z-]+/g) ?? [])]) {
      expect([line, help.includes(part)]).toEqual([line, true]);
    }
  }
});
