// Certificates that are replaced while a daemon runs.
import { mkdtempSync, renameSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';

import { expect, test } from '@jest/globals';

import { createCa, createNode } from '../../../src/cli/files/certs-directory.js';
import { CertificateFiles } from '../../../src/transport/security/certificate-files.js';
import { undo } from '../support.js';

test('a directory that cannot be read any more leaves the former certificates in use', async () => {
  const parent = mkdtempSync(join(tmpdir(), 'kvs-files-'));
  undo.push(() => rmSync(parent, { recursive: true }));
  const directory = join(parent, 'certs');
  await createCa(directory);
  await createNode(['127.0.0.1'], directory);
  const problems: string[] = [];
  const files = CertificateFiles.ofNode(directory, (why) => problems.push(why));
  const { content } = files;
  renameSync(directory, join(parent, 'former'));
  // The system refuses a link to itself also to root, who may read every directory.
  symlinkSync(directory, directory);
  await pause(1100);
  expect(files.content).toEqual(content);
  expect(problems).toEqual([expect.stringMatching(/ELOOP.*the former certificates stay in use$/)]);
});
