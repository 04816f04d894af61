// Advice that needs no cluster. The other situations are in test/e2e/advice.long.test.ts.
import { X509Certificate } from 'node:crypto';
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { afterAll, beforeAll, expect, test } from '@jest/globals';

import { wordsOf } from '../../src/cli/shell/words.js';
import { CertificateFiles } from '../../src/transport/security/certificate-files.js';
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

test.each(['etcd.md', 'monitoring.md'])(
  'create-client in %s follows create-cluster',
  async (page) => {
    for (const [line] of read(ROOT, 'docs', page).matchAll(/cert create-client [^`\n]*/g)) {
      const argv = wordsOf(line).map((word) => word.replace(/^certs\b/, certs));
      expect(await kvsClient(argv)).toMatchObject({ code: 0 });
    }
  },
);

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
