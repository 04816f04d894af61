import { expect, test } from '@jest/globals';

import { excerptOf, keyBytes, keyText } from '../../src/console/texts.js';
import * as fc from '../support/properties.js';

const PIECES = [
  '\\',
  'x',
  '41',
  '5c',
  '0a',
  '❤️',
  '\ufe0f',
  '\r',
  '\n',
  '\0',
  'é',
  '\ufeff',
  '\u202e',
  '😀',
  '/',
  ' ',
];
const bytes = fc
  .oneof(
    fc.uint8Array(),
    fc.array(fc.constantFrom(...PIECES)).map((pieces) => pieces.join('')),
  )
  .map((given) => Buffer.from(given));

test('every key comes back from the page unchanged', async () => {
  await fc.assert(
    fc.property(bytes, (given) => {
      expect(keyBytes(keyText(given))).toEqual(given);
    }),
  );
});

test('keys show what is invisible, and keep ordinary text', () => {
  expect(keyText('käse/1 2')).toBe('käse/1 2');
  expect(keyText('a\u202eb\n')).toBe(String.raw`a\xe2\x80\xaeb\x0a`);
  expect(keyBytes(String.raw`C:\temp`).toString()).toBe(String.raw`C:\temp`);
});

test.each(['\\\\srv\\share', 'C:\\x64\\', '❤️', '1️⃣', '👩‍👩‍👧', '🏴󠁧󠁢󠁳󠁣󠁴󠁿'])(
  'the key %s is its own text',
  (key) => {
    expect([keyText(key), keyBytes(key).toString()]).toEqual([key, key]);
  },
);

test('text that looks like an escape, and a joiner outside an emoji, are escaped', () => {
  expect(keyText(String.raw`\x0a`)).toBe(String.raw`\x5cx0a`);
  expect(keyText('1\ufe0f')).toBe(String.raw`1\xef\xb8\x8f`);
  expect(keyText('❤️\u200d')).toBe(String.raw`❤️\xe2\x80\x8d`);
});

test('an excerpt ends between two characters', () => {
  const excerpt = excerptOf(Buffer.from('abc😀😀'), 10);
  expect(excerpt).toEqual({ format: 'text', data: 'abc😀', bytes: 11, isCut: true });
});
