import { expect, test } from '@jest/globals';

import * as model from '../../src/console/page/draft.js';
import { valueBytes, type ValueFormat, valueText } from '../../src/console/values.js';
import * as fc from '../support/properties.js';

const FORMATS = ['text', 'crlf', 'json', 'base64'] as const;
const PIECES = ['a', '\r', '\n', '\r\n', '\0', 'é', '\ufeff', '❤️', ' ', '{}', '[1, "a b"]'];
const bytes = fc
  .oneof(
    fc.uint8Array(),
    fc.array(fc.constantFrom(...PIECES), { maxLength: 4 }).map((pieces) => pieces.join('')),
  )
  .map((given) => Buffer.from(given));

function storedAs(value: string | Buffer | null, version = 1, ttlMs = 0): model.Stored {
  const base64 = Buffer.from(value ?? '').toString('base64');
  const entry = value === null ? null : { base64, bytes: 0, version, ttlMs, lease: '' };
  return model.storedOf({ scope: 's', bucket: 0, replicas: [], entry }, performance.now());
}

function typed(stored: model.Stored, text: string): model.Draft {
  const draft = model.following(undefined, stored);
  return { ...draft, field: { ...draft.field, text }, isEdited: true };
}

const saved = (draft: model.Draft): string => Buffer.from(model.bytesToSave(draft)!).toString();

test('a value keeps its bytes in any series of formats, unless it is marked as edited', async () => {
  await fc.assert(
    fc.property(bytes, fc.array(fc.constantFrom(...FORMATS)), (given, formats) => {
      let draft = model.following(undefined, storedAs(given));
      expect(draft.field.text).not.toContain('\r');
      for (const format of formats) {
        const next = model.inFormat(draft, format);
        if (!next.isEdited) draft = next;
      }
      expect(Buffer.from(model.bytesToSave(draft)!)).toEqual(given);
      if (draft.field.format !== 'json')
        expect(Buffer.from(valueBytes(draft.field)!)).toEqual(given);
    }),
  );
});

test.each<[string, ValueFormat]>([
  ['a\n\tb', 'text'],
  ['a\r\nb', 'crlf'],
  ['a\r\nb\n', 'base64'],
  ['a\rb', 'base64'],
  ['\0', 'base64'],
  ['{"a":1}\n', 'json'],
  ['{\n\t"a": 1\n}', 'text'],
  ['{a}', 'text'],
  ['true', 'text'],
])('%j opens as %s', (value, format) => {
  expect(valueText(Buffer.from(value)).format).toBe(format);
});

test('text that is not valid in its format has no bytes', () => {
  expect(valueBytes({ format: 'base64', text: 'not base64!' })).toBeNull();
  expect(valueBytes({ format: 'text', text: '\ud800' })).toBeNull();
  expect(valueBytes({ format: 'json', text: '{' })).toBeNull();
});

test('the indentation of JSON keeps numbers, escapes, repeated names and their order', () => {
  const json = String.raw`{"2":1.0,"1":[12345678901234567890,{},[]],"1":"\u00e9 \" [,: \\"}` + '\n';
  const field = valueText(Buffer.from(json));
  expect(field.text.split('\n').slice(0, 4)).toEqual([
    '{',
    '  "2": 1.0,',
    '  "1": [',
    '    12345678901234567890,',
  ]);
  expect(Buffer.from(valueBytes(field)!).toString()).toBe(json);
  const deep = '['.repeat(10_000) + ']'.repeat(10_000);
  expect(valueText(Buffer.from(deep)).text.length).toBeLessThan(50 * deep.length);
});

test('a change of the format keeps text that the bytes would lose', () => {
  expect(saved(model.inFormat(typed(storedAs('\0'), 'true'), 'text'))).toBe('true');
  expect(saved(model.inFormat(typed(storedAs('\0'), 'YQ=='), 'text'))).toBe('a');
  expect(saved(model.inFormat(typed(storedAs(''), 'a\nb'), 'crlf'))).toBe('a\r\nb');
  expect(saved(model.inFormat(typed(storedAs('\r\n'), 'a\nb'), 'text'))).toBe('a\nb');
});

test('only a draft without edits follows the stored value', () => {
  const [first, second] = [storedAs('a'), storedAs('b', 2)];
  expect(model.following(model.following(undefined, first), second).field.text).toBe('b');
  const draft = typed(first, 'mine');
  expect(model.following(draft, second)).toEqual(draft);
  expect(model.isSame(first, { ...first, scope: 'a later namespace' })).toBe(false);
});

test('text that is typed during a save is an edit of the saved version', () => {
  const [sent, base] = [typed(storedAs('a'), 'ab'), storedAs('ab', 2)];
  expect(model.afterSave(sent, sent, base)).toEqual({ ...sent, base, isEdited: false });
  const later = typed(sent.base, 'a');
  expect(model.afterSave(later, sent, base)).toEqual({ ...later, base });
});

test('a key has expired only if it disappears after its time to live', () => {
  const [gone, living] = [storedAs(null), storedAs('a', 1, 60_000)];
  const ended = { ...living, atMs: living.atMs - 60_001 };
  const after = (former: model.Stored) => model.storedOf(gone, gone.atMs, former);
  const formers = [storedAs('a'), living, ended, after(ended), after(living)];
  expect(formers.map((one) => after(one).hasExpired)).toEqual([false, false, true, true, false]);
  expect(model.rebased(typed(living, 'b'), gone).ttl).toBe('');
  expect(model.rebased(typed(storedAs('a'), 'b'), gone).ttl).toBeUndefined();
});
