// Versions that stay in memory are encoded once.
import { expect, test } from '@jest/globals';

import { KeptRun, RunsResult } from '../../src/core/common/kept-run.js';
import { KeptVersion } from '../../src/core/common/kept-version.js';
import { answerAt, type KeyVersion } from '../../src/core/common/ordered.js';
import { writeAnswer } from '../../src/wire/ordered-codec.js';
import { ProtobufWriter } from '../../src/wire/protobuf-writer.js';
import { binary, bytes, whole } from './values.js';
import * as fc from '../support/properties.js';

const out = new ProtobufWriter();

function encoded(version: KeyVersion): string {
  const results = [{ versions: [version], count: 1 }];
  writeAnswer(out, 122, answerAt(1, { results }));
  return out.take().toString('hex');
}

const numbers = { created: whole, modified: whole, writes: whole, lease: whole };
const anyVersion = fc.record({ key: binary, value: fc.option(bytes), ...numbers });

test('a kept version is sent like any other, the first time and later', async () => {
  await fc.assert(
    fc.property(anyVersion, (version) => {
      const kept = new KeptVersion(version);
      const wanted = encoded(version);
      expect([encoded(kept), encoded(kept)]).toEqual([wanted, wanted]);
      expect(kept).toMatchObject({
        ...version,
        value: version.value && new Uint8Array(version.value),
      });
    }),
  );
});

test('parts of a run are sent like their versions', async () => {
  const some = fc.array(anyVersion, { minLength: 6, maxLength: 6 });
  await fc.assert(
    fc.property(some, fc.nat(3), fc.nat(3), (all, from, length) => {
      const run = new KeptRun(all);
      const runs = new RunsResult([
        { run, from, to: from + length },
        { run, from: 0, to: 1 },
      ]);
      const plain = { versions: [...all.slice(from, from + length), all[0]!], count: length + 1 };
      const [found, wanted] = [runs, plain].map((step) => {
        writeAnswer(out, 122, answerAt(1, { results: [step] }));
        return out.take().toString('hex');
      });
      expect(found).toBe(wanted);
    }),
  );
});

test('a copy without the value does not have the encoded value', () => {
  const value = Uint8Array.of(1, 2, 3);
  const version = { key: 'key', value, created: 1, modified: 2, writes: 3, lease: 4 };
  const kept = new KeptVersion(version);
  encoded(kept);
  const none = new Uint8Array(0);
  expect(encoded({ ...kept, value: none })).toBe(encoded({ ...version, value: none }));
});
