// Options that the daemons refuse.
import { spawnSync } from 'node:child_process';
import { join } from 'node:path';

import { expect, test } from '@jest/globals';

import { BIN } from '../../src/embedded/programs.js';

const server = 'kvs-server.js';
const leader = 'kvs-viewleader.js';

test.each([
  [server, [], 'the address of the view leader is missing'],
  [server, ['--leader', 'a', '--weight', '0'], '--weight'],
  [server, ['--leader', 'a', '--memory', '1MiB'], '--memory'],
  [server, ['--leader', 'a', 'b'], "unknown command 'b'"],
  [server, ['--leader', 'a:b'], '"a:b" is not an address'],
  [server, ['--leader', 'fd00::1'], 'in brackets'],
  [server, ['--leader', 'a', '--listen', ':7411'], '0.0.0.0'],
  [server, ['--leader', 'a', '--advertise', 'b:c'], '"b:c" is not an address'],
  [server, ['--leader', 'a', '--advertise', 'b:0'], '--advertise'],
  [server, ['--leader', 'a', '--advertise', '0.0.0.0:1'], '--advertise'],
  [server, ['--leader', 'a', '--advertise', '[::0]:1'], '--advertise'],
  [server, ['--dev', '--leader', 'a'], '--dev does not take --leader'],
  [server, ['--dev', '--certs-dir', 'a'], '--dev does not take --certs-dir'],
  [server, ['--dev', '--etcd-listen', '0.0.0.0'], 'accept that with --insecure'],
  [server, ['--leader', 'a', '--etcd-listen', 'b'], '--etcd-listen requires --dev'],
  [server, ['--dev', '--listen', '0.0.0.0'], 'accept that with --insecure'],
  [server, ['--leader', 'a', '--data-dir', ''], '--data-dir'],
  [leader, ['--recover-without', ''], '--recover-without'],
  [leader, ['--policy', 'chance'], '--policy'],
  [leader, ['--etcd-user', 'kvs:secret'], '--etcd-password-file'],
  [leader, ['--policy', 'shards'], '--shards'],
  [leader, ['--shards', '3'], '--policy shards'],
  [leader, ['--replicas', '2', '--min-in-sync', '3'], '--min-in-sync'],
  [leader, ['--down-after', '300ms'], '--heartbeat-interval'],
  [leader, ['--replace-after', '10ms'], '--replace-after'],
])('%s %p: exit code 2', (script, argv, problem) => {
  const args = [join(BIN, script), '--check-config', ...argv];
  const { status, stderr } = spawnSync(process.execPath, args, { encoding: 'utf8' });
  expect(status).toBe(2);
  expect(stderr).toContain(problem);
  expect(stderr.split('\n')).toHaveLength(2);
});
