import { expect, test } from '@jest/globals';

import { excerptOf, keyBytes, keyText, valueBytes, valueText } from '../../src/console/texts.js';
import * as fc from '../support/properties.js';

const PIECES = ['\\', 'x', '41', '\r', '\n', '\0', 'é', '\ufeff', '\u202e', '😀', '/', ' '];
const bytes = fc
  .oneof(
    fc.uint8Array(),
    fc.array(fc.constantFrom(...PIECES)).map((pieces) => pieces.join('')),
  )
  .map((given) => Buffer.from(given));

test('every key and every value comes back from the page unchanged', async () => {
  await fc.assert(
    fc.property(bytes, (given) => {
      expect(keyBytes(keyText(given))).toEqual(given);
      expect(valueBytes(valueText(given))).toEqual(given);
    }),
  );
});

test('keys show what is invisible, and keep ordinary text', () => {
  expect(keyText('käse/1 2')).toBe('käse/1 2');
  expect(keyText('a\u202eb\n')).toBe(String.raw`a\xe2\x80\xaeb\x0a`);
  expect(keyBytes(String.raw`C:\temp`).toString()).toBe(String.raw`C:\temp`);
});

test('a value that a text field would change is edited as base64', () => {
  expect(valueText(Buffer.from('a\n\tb')).format).toBe('text');
  expect(valueText(Buffer.from('a\r\nb')).format).toBe('base64');
  expect(() => valueBytes({ format: 'base64', data: 'not base64!' })).toThrow(/not valid/);
  expect(() => valueBytes({ format: 'text', data: '\ud800' })).toThrow(/not valid/);
});

test('an excerpt ends between two characters', () => {
  const excerpt = excerptOf(Buffer.from('abc😀😀'), 10);
  expect(excerpt).toEqual({ format: 'text', data: 'abc😀', bytes: 11, isCut: true });
});
