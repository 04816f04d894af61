import { expect, test } from '@jest/globals';

import { unmetVersion } from '../../../src/core/view/unmet-condition.js';

test.each([
  ['that is text', 'a', '"a"'],
  ['with a line end', 'a\n%', '"a\\n%"'],
  ['that is not UTF-8', '\xfe\x00', '0xfe00'],
  ['of 4 KiB', `${'a'.repeat(4095)}z`, `"${'a'.repeat(60)}…${'a'.repeat(59)}z"`],
])('a refusal names a key %s on one short line', (_, key, name) => {
  expect(unmetVersion(key, { exists: true, version: 5 }, 4)).toBe(
    `the key ${name} has version 5, not 4`,
  );
});
