import { Buffer } from 'node:buffer';

import type { ServiceDefinition } from '@grpc/grpc-js';
import { expect, test } from '@jest/globals';

import { audited } from '../../src/leader/audited-service.js';
import { preconditionError, unavailableError } from '../../src/transport/grpc-errors.js';
import type { Handler } from '../../src/transport/grpc/method.js';
import type { AuditLog } from '../../src/transport/security/audit-log.js';
import { userCalled } from '../../src/transport/security/identity.js';

function methodsOf(...names: string[]): ServiceDefinition {
  const methods = names.map((name) => [name, { path: `/kvs.v1.LeaderService/${name}` }]);
  return Object.fromEntries(methods) as ServiceDefinition;
}

test('changes are recorded with their arguments, but without secrets', async () => {
  const lines: unknown[] = [];
  const log = {
    write: (origin: string, method: string, subject: string, outcome: string, more: string) => {
      lines.push(
        JSON.parse(`{${origin},"method":"${method}"${subject},"outcome":"${outcome}"${more}}`),
      );
    },
  } as unknown as AuditLog;
  const fail: Handler = (_, done) =>
    done(preconditionError('UNKNOWN_SERVER', 'there is no server 7'));
  let view = { epoch: 4, reason: '' };
  const handlers: Record<string, Handler> = {
    CreateToken: (_, done) => {
      view = { epoch: 5, reason: 'token 1f of alice created' };
      done(null, { epoch: 5 });
    },
    RemoveServer: fail,
    Register: (_, done) => done(unavailableError('RECOVERING', 'it waits')),
    ListUsers: (_, done) => done(null, {}),
    Reshard: async () => Promise.reject(new Error('a fault')),
  };
  const recorded = audited(
    methodsOf(...Object.keys(handlers)),
    handlers,
    log,
    () => view,
  ) as typeof handlers;
  const call = async (name: string, request: object): Promise<void> => {
    const sender = userCalled('root', '::1');
    await Promise.resolve(recorded[name]!({ request, sender }, () => undefined));
  };
  const secret = Buffer.from('secret');
  await call('CreateToken', { name: 'alice', hash: secret, expiresMs: 9, prefix: Buffer.of(0xff) });
  await call('RemoveServer', { id: '7', dryRun: false });
  await call('RemoveServer', { id: '7', dryRun: true });
  await call('Register', { id: '7' });
  await call('ListUsers', {});
  await expect(call('Reshard', { shardCount: 2 })).rejects.toThrow('a fault');
  const from = { user: 'root', from: '::1' };
  const token = { name: 'alice', expires_ms: 9, prefix_base64: '/w==' };
  const removal = { id: '7', dry_run: false };
  const reason = 'there is no server 7';
  expect(lines).toEqual([
    {
      ...from,
      method: 'CreateToken',
      arguments: token,
      outcome: 'OK',
      epoch: 5,
      effect: view.reason,
    },
    { ...from, method: 'RemoveServer', arguments: removal, outcome: 'UNKNOWN_SERVER', reason },
    {
      ...from,
      method: 'Reshard',
      arguments: { shard_count: 2 },
      outcome: 'UNKNOWN',
      reason: 'Error: a fault',
    },
  ]);
});
