// The order of LevelDB's system calls, on which a start after a power loss depends. Needs strace.
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';

import { expect, test } from '@jest/globals';

import { temporaryDirectory } from './support.js';

const SCRIPT = `
  const { ClassicLevel } = await import('./dist/storage/leveldb.js');
  const rows = new ClassicLevel(process.argv[1], { maxFileSize: 8192 });
  for (let round = 0; round < 20; round += 1) {
    await rows.put('key', 'value', { sync: true });
    await rows.compactRange('key', 'key');
  }
  await rows.close();`;

test('D2: LevelDB makes each file and each name durable before it depends on them', async () => {
  const directory = await temporaryDirectory();
  const [path, trace] = [join(directory, 'rows'), join(directory, 'trace')];
  const node = [process.execPath, '--input-type=module', '-e', SCRIPT, path];
  const calls = 'trace=/^(openat|f(data)?sync|rename.*|unlink.*)$';
  execFileSync('strace', ['-fy', '-e', calls, '-o', trace, ...node]);
  /** Files whose content, and names in the directory, a power loss could take. */
  const [contents, names] = [new Set<string>(), new Set<string>()];
  const broken: string[] = [];
  let manifests = 0;
  for (const line of readFileSync(trace, 'utf8').split('\n')) {
    const [, call = '', name = ''] = /^\d+ +(\w+)\(.*?\/rows\/?([\w.-]*)/.exec(line) ?? [];
    if (call === 'openat' && line.includes('O_TRUNC'))
      for (const set of [contents, names]) set.add(name);
    else if (call === 'fsync') names.clear();
    else if (call === 'fdatasync') {
      contents.delete(name);
      if (name.endsWith('.log') && names.has(name)) broken.push(line);
    } else if (call.startsWith('rename') && line.includes('CURRENT')) {
      manifests += 1;
      const manifest = `MANIFEST-${name.split('.')[0]}`;
      if (contents.has(manifest) || names.has(manifest)) broken.push(line);
      names.add('CURRENT');
    } else if (call.startsWith('unlink') && names.has('CURRENT')) broken.push(line);
  }
  expect(manifests).toBeGreaterThan(4);
  expect(broken).toEqual([]);
});
