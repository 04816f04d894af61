// What docs/systemd.md installs, and its main procedures. Each test continues with the
// cluster as the former one has left it.
import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';

import { describeInSandbox } from '../sandbox/sandbox.js';
import { Machines, REPLACE } from './machines.js';

jest.setTimeout(900_000);

describeInSandbox('minio')('production on machines', () => {
  // production.soak.test.ts has the default timeout.
  const machines = new Machines('timeoutMs: 60_000,');

  beforeAll(() => machines.start());
  afterAll(() => machines.stop());

  test.each(['server', 'viewleader', 'etcd', 'backup'])('kvs-%s is hardened', async (unit) => {
    const report = await machines.on('db1', `systemd-analyze security kvs-${unit}.service`);
    expect(Number(/exposure level .*: ([\d.]+)/.exec(report)![1])).toBeLessThanOrEqual(2);
  });

  test('its backups cannot be read without the key', async () => {
    const verify = 'set -a; . ./backup.env; ! kvs-client backup verify $BACKUP_TO 2>&1';
    expect(await machines.run(verify)).toContain('--backup-key-file');
  });

  test('Prometheus reaches every unit, and has the alerts', async () => {
    await machines.untilMetric('sum(kvs_ready) == 6 and sum(etcd_server_has_leader) == 3');
    const rules = await machines.run('curl -fsS localhost:9090/api/v1/rules');
    for (const name of ['KvsBackupOld', 'KvsViewStoreMemberDown']) expect(rules).toContain(name);
  });

  test('Prometheus listens only on the loopback address', async () => {
    // The kernel lists 127.0.0.1:9090 as 0100007F:2382, and a listening socket with the state 0A.
    const sockets = await machines.run('cat /proc/net/tcp*');
    expect(sockets.match(/\w+:2382(?= \S+ 0A )/g)).toEqual(['0100007F:2382']);
  });

  test('survives the loss of the machine with the active view leader, and replaces it', async () => {
    await machines.untilWell();
    const active = await machines.run('kvs-client leader list -o wide | grep -w active');
    const [name] = /db\d/.exec(active)!;
    await machines.lose(name);
    await machines.switch('erase', name);
    await machines.switch('on', name);
    await machines.follow(REPLACE, 1, name);
    await machines.untilWell();
    expect(await machines.serverIds()).toHaveLength(3);
    await machines.expectAllWrites();
  });

  test('recovers from a disaster with a backup of the timer', () => machines.survivesDisaster());
});
