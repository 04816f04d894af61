import { expect, test } from '@jest/globals';
import { pino } from 'pino';

import type { ElectionDriver } from '../../src/leader/election-driver.js';
import { RecoveryGate } from '../../src/leader/recovery-gate.js';
import { readerOf } from '../../src/transport/checked.js';
import { viewToWire } from '../../src/wire/convert-view.js';
import { LeaderServiceService, RegisterRequest } from '../../src/wire/gen/kvs/v1/leader.js';
import { rowOf, viewOf } from '../core/views.js';

test('the view in a registration is decoded only during a recovery', () => {
  const gate = new RecoveryGate(null, pino({ level: 'silent' }));
  const read = readerOf({ ...LeaderServiceService.register, trim: gate.trim } as never);
  const view = viewToWire(viewOf(4, rowOf(1, [1]), [1]));
  const own = { id: 'id', address: 'a:1', weight: 1, incarnation: 1, epoch: 4, viewAtMs: 9 };
  const bytes = LeaderServiceService.register.requestSerialize(
    RegisterRequest.create({ ...own, view }),
  );
  expect(read(bytes)).toEqual(RegisterRequest.create(own));
  gate.elected = { election: { isRecovering: true } } as ElectionDriver;
  expect(read(bytes)).toMatchObject({ ...own, view: { epoch: 4 } });
});
