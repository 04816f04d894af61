import { expect, test } from '@jest/globals';

import { openDatabase } from '../../src/storage/engine/open.js';
import { remedyFor } from '../../src/storage/storage-error.js';

/** Opens an engine that fails as LevelDB does. */
function opened(message: string): Promise<void> {
  const error = new Error('Database failed to open', { cause: new Error(message) });
  return openDatabase({ open: () => Promise.reject(error) }, '/data');
}

test.each([
  ['Too many open files', 'ulimit -n'],
  ['No space left on device', 'Make room'],
  ['Permission denied', 'the right to read'],
])('an engine that does not open with "%s" is not called damaged (U1)', async (why, remedy) => {
  await expect(opened(`IO error: /data/000005.ldb: ${why}`)).rejects.toMatchObject({
    code: 'FAILED',
    message: expect.stringContaining(remedy),
  });
});

test('an engine that lacks files is damaged', async () => {
  await expect(opened('Corruption: 1 missing files')).rejects.toMatchObject({ code: 'DAMAGED' });
});

test('the remedy fits the failure, and names the disk if the cause is unknown', () => {
  expect(remedyFor(new Error("EMFILE: too many open files, open 'x'"))).toContain('ulimit -n');
  expect(remedyFor(new Error('EIO: i/o error, write'))).toContain('Check the disk');
});
