// The sum of few bytes, which is made here, against that of the runtime.
import { crc32 } from 'node:zlib';

import { expect, test } from '@jest/globals';

import { checksum } from '../../../src/storage/codec/checksum.js';
import * as fc from '../../support/properties.js';
import { sweep } from '../../support/suite.js';

test('a checksum is the CRC-32 of the runtime, however many bytes and whatever went before', async () => {
  await fc.assert(
    fc.property(
      fc.uint8Array({ maxLength: 300, size: 'max' }),
      fc.nat(2 ** 32 - 1),
      (bytes, seed) => {
        expect(checksum(bytes, seed)).toBe(crc32(bytes, seed));
        if (bytes.length > 4) expect(checksum(bytes, seed, 4)).toBe(crc32(bytes.slice(4), seed));
      },
    ),
    { numRuns: sweep(1000) },
  );
});
