// Arbitrary values of fields.
import { Buffer } from 'node:buffer';

import type { Whole } from '../../src/wire/range-kinds.js';
import { RANGES } from '../../src/wire/ranges.js';
import * as fc from '../support/properties.js';

export const within = ({ least, most }: Whole): fc.Arbitrary<number> =>
  fc.integer({ min: least, max: most });
export const whole = fc.maxSafeNat();
/** A bucket, or a count of them. */
export const small = within(RANGES.CausalPush.bucket);
export const binary = fc
  .uint8Array({ maxLength: 12 })
  .map((bytes) => Buffer.from(bytes).toString('latin1'));
export const bytes = fc
  .uint8Array({ maxLength: 20 })
  .map((array): Uint8Array => Buffer.from(array));
export const some = <T>(item: fc.Arbitrary<T>): fc.Arbitrary<T[]> =>
  fc.array(item, { maxLength: 3 });
