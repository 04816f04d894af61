import { Buffer } from 'node:buffer';

import { describe, expect, test } from '@jest/globals';

import { HpackError } from '../../../src/transport/http2/hpack-error.js';
import { encodeFields, HpackDecoder } from '../../../src/transport/http2/hpack.js';
import { array, assert, property, string, tuple, uint8Array } from '../../support/properties.js';
import { sweep } from '../../support/suite.js';

describe('header fields', () => {
  test('are those of the examples in the standard (RFC 7541, C.4)', () => {
    const decoder = new HpackDecoder();
    const decode = (hex: string): string[] =>
      decoder
        .decode(Buffer.from(hex.replaceAll(' ', ''), 'hex'))
        .map(([name, value]) => `${name}: ${value}`);
    const common = [':method: GET', ':scheme: http', ':path: /', ':authority: www.example.com'];
    expect(decode('8286 8441 8cf1 e3c2 e5f2 3a6b a0ab 90f4 ff')).toEqual(common);
    expect(decode('8286 84be 5886 a8eb 1064 9cbf')).toEqual([...common, 'cache-control: no-cache']);
    expect(decode('8287 85bf 4088 25a8 49e9 5ba9 7d7f 8925 a849 e95b b8e8 b4bf')).toEqual([
      ':method: GET',
      ':scheme: https',
      ':path: /index.html',
      ':authority: www.example.com',
      'custom-key: custom-value',
    ]);
  });

  test('are read as they were written', async () => {
    const text = string({ unit: 'binary-ascii', maxLength: 300 });
    await assert(
      property(array(tuple(text, text)), (fields) => {
        expect(new HpackDecoder().decode(encodeFields(fields))).toEqual(fields);
      }),
    );
  });

  test('that are none are refused, whatever the bytes are', async () => {
    const decoder = new HpackDecoder();
    await assert(
      property(uint8Array({ maxLength: 100 }), (bytes) => {
        try {
          expect(Array.isArray(decoder.decode(Buffer.from(bytes)))).toBe(true);
        } catch (error) {
          expect(error).toBeInstanceOf(HpackError);
        }
      }),
      { numRuns: sweep(2000) },
    );
  });

  test('are no more than 64 KiB, however small the block is', () => {
    const large = Buffer.concat([
      Buffer.of(0x40),
      encodeFields([['x', 'y'.repeat(3000)]]).subarray(1),
    ]);
    const often = Buffer.alloc(1000, 0xbe);
    const decoder = new HpackDecoder();
    expect(decoder.decode(Buffer.concat([large, often])).length).toBeLessThan(30);
    expect(decoder.problem).toMatch(/exceed/);
    // The connection goes on.
    expect(decoder.decode(Buffer.of(0x82))).toEqual([[':method', 'GET']]);
    expect(decoder.problem).toBe('');
  });
});
