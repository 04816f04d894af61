import { Buffer } from 'node:buffer';

import { Right } from '../../src/core/view/access.js';
import * as fc from '../support/properties.js';

const prefix = fc
  .uint8Array({ maxLength: 12 })
  .map((bytes) => Buffer.from(bytes).toString('latin1'));

/** Users of a view, with any permissions. */
export const users = fc
  .array(
    fc.record({
      name: fc.string({ minLength: 1, maxLength: 10 }),
      isAdmin: fc.boolean(),
      grants: fc.array(
        fc.record({
          namespace: fc.nat(65_535),
          prefix,
          right: fc.constantFrom(...Object.values(Right)),
        }),
        { maxLength: 3 },
      ),
      tokens: fc.array(
        fc.record({ hash: fc.constant('0123456789abcdef'.repeat(4)), expiresMs: fc.nat(2 ** 30) }),
        { maxLength: 2 },
      ),
    }),
    { maxLength: 3 },
  )
  .map((list) => new Map(list.map((one) => [one.name, one])));
