import { readFileSync } from 'node:fs';

import { expect, test } from '@jest/globals';

import type { ApiClient } from '../../src/console/api-client.js';
import { CONSOLE_RESOURCES, Sessions } from '../../src/console/sessions.js';
import { KvsError } from '../../src/runtime/kvs-error.js';

function sessionsWith(idleMs: number, onClose: (token: string) => void = () => undefined) {
  const connect = (token: string) => ({ close: () => onClose(token) }) as unknown as ApiClient;
  return new Sessions(connect, idleMs);
}

const nothing = (): Promise<void> => Promise.resolve();

test('a session is closed when it is idle, and not during a call', async () => {
  const closed: string[] = [];
  const [first, second, work] = [
    Promise.withResolvers<void>(),
    Promise.withResolvers<void>(),
    Promise.withResolvers<void>(),
  ];
  const sessions = sessionsWith(1, (token) => {
    closed.push(token);
    (token === 'idle' ? first : second).resolve();
  });
  const call = sessions.use('busy', 'ann', () => work.promise);
  await sessions.use('busy', 'ann', nothing);
  await sessions.use('idle', 'ann', nothing);
  await first.promise;
  expect(closed).toEqual(['idle']);
  work.resolve();
  await Promise.all([call, second.promise]);
});

test('one user cannot take all sessions, and a refused token keeps none', async () => {
  const sessions = sessionsWith(60_000);
  const refusal = KvsError.ofProcess('UNAUTHENTICATED', 'the token is not valid', '');
  for (let at = 0; at < 50; at += 1) {
    const call = sessions.use(`wrong ${at}`, 'eve', () => Promise.reject(refusal));
    await expect(call).rejects.toBe(refusal);
  }
  for (let at = 0; at < 8; at += 1) await sessions.use(`eve ${at}`, 'eve', nothing);
  await expect(sessions.use('eve 8', 'eve', nothing)).rejects.toMatchObject({ code: 'OVERLOADED' });
  await sessions.use('ann', 'ann', nothing);
  sessions.close();
});

test.each(Object.values(CONSOLE_RESOURCES))(
  'docs/internals/bounds.md has the $name',
  (resource) => {
    const page = readFileSync(new URL('../../docs/internals/bounds.md', import.meta.url), 'utf8');
    expect(page).toContain(
      `| ${resource.name} \\* | ${resource.bound} | 1/${1 / resource.share} |`,
    );
  },
);
