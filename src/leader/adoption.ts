import { setTimeout as sleep } from 'node:timers/promises';

import type { LeaderServiceService } from '../wire/gen/kvs/v1/leader.js';
import type { Handler } from '../transport/grpc/method.js';
import type { LeaderDriver } from './driver.js';

type Tenure = Pick<LeaderDriver, 'machine' | 'view'>;

/** The commands that change what servers do with the caller's next request. */
const COMMANDS = [
  'createNamespace',
  'changeNamespace',
  'deleteNamespace',
  'grantAccess',
  'revokeAccess',
  'bindUser',
  'createToken',
  'revokeToken',
  'restoreView',
] satisfies (keyof typeof LeaderServiceService)[];
const AGAIN_MS = 5;
/** The change is stored, so a server that lags for longer must not make the command time out. */
const MOST_MS = 2000;

/**
 * Returns the handlers such that a change of namespaces or users is acknowledged when the live
 * servers have adopted its view.
 */
export function afterAdoption(handlers: object, active: () => Tenure | null): object {
  const all = new Map(Object.entries(handlers) as [string, Handler][]);
  for (const name of COMMANDS) {
    const handle = all.get(name)!;
    all.set(name, (call, done) =>
      handle(call, (error, value) => {
        const driver = active();
        if (error !== null || driver === null) done(error, value);
        else void whenAdopted(driver, () => done(null, value));
      }),
    );
  }
  return Object.fromEntries(all);
}

async function whenAdopted({ machine, view }: Tenure, answer: () => void): Promise<void> {
  const untilMs = performance.now() + MOST_MS;
  while (!machine.liveness.isAdopted(view.epoch) && performance.now() < untilMs)
    await sleep(AGAIN_MS);
  answer();
}
