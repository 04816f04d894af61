// All of docs/systemd.md. Each test continues with the cluster as the former one has left it.
import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';

import { describeInSandbox } from '../sandbox/sandbox.js';
import { Machines, NAMES, REPLACE } from './machines.js';

jest.setTimeout(900_000);

describeInSandbox('minio')('production on machines', () => {
  const machines = new Machines();

  beforeAll(() => machines.start());
  afterAll(() => machines.stop());

  test.each(NAMES)('survives the loss of %s, which returns by itself', async (name) => {
    await machines.lose(name);
    await machines.switch('on', name);
    await machines.untilWell();
    await machines.expectAllWrites();
  });

  test('survives the replacement of every disk in turn (M3)', async () => {
    const before = await machines.serverIds();
    for (const name of NAMES) {
      await machines.follow(REPLACE, 0, name);
      // The member of etcd must not start under its former id.
      // A new file system has the mode 755, and a failed attempt to join leaves that directory.
      await machines.on(
        name,
        `cd /var/lib/private; rm -r ./*; chmod 755 .; mkdir -p kvs-etcd/member/snap
        ! systemctl start kvs-etcd`,
      );
      await machines.follow(REPLACE, 1, name);
    }
    const after = await machines.serverIds();
    expect(after.map((id) => before.includes(id))).toEqual([false, false, false]);
    await machines.expectAllWrites();
  });

  test('is upgraded to a later protocol version (C1)', async () => {
    await machines.packLaterRelease();
    await machines.follow('Upgrade');
    await machines.follow('Upgrade', 1);
    const status = JSON.parse(await machines.run('kvs-client upgrade status -o json'));
    expect(status).toMatchObject({ state: 'current', protocol: 3, builds: ['0.3.0'] });
    await machines.expectAllWrites();
  });

  test('gets a new option and new certificates', async () => {
    const script = 'sha256sum /run/credentials/kvs-*/{node,etcd,etcd-client}.crt';
    const inUse = async (): Promise<string[]> =>
      (await machines.on('db3', script)).trim().split('\n');
    const before = await inUse();
    await machines.follow('Change options or renew certificates');
    expect((await inUse()).filter((line) => before.includes(line))).toEqual([]);
    await machines.on('db3', 'test -e /var/lib/kvs-server/audit.log');
    await machines.expectAllWrites();
  });

  test('keeps its keys when it is created again with others', async () => {
    const other =
      'cp -a ~/kvs ~/other; cd ~/other; rm backup.key; kvs-client backup keygen backup.key';
    const refusal = await machines.run(`${other}; ! kvs-machines create 2>&1`);
    expect(refusal).toContain('has the keys of another cluster');
    expect(await machines.on('db1', 'cat /etc/kvs/backup.key')).toBe(
      await machines.run('cat backup.key'),
    );
  });

  test('gets new certificates while all its daemons are stopped', async () => {
    await machines.stopWriter();
    for (const name of NAMES)
      await machines.on(name, 'systemctl stop kvs-{server,viewleader,etcd}');
    await machines.run(`kvs-client cert create-cluster $(cat hosts) --certs-dir certs --force
      kvs-machines create`);
    await machines.startWriter();
    await machines.expectAllWrites();
  });

  test('reports a missing member of etcd, and stops no other machine meanwhile', async () => {
    await machines.untilMetric('sum(up) == 9');
    await machines.on('db2', 'systemctl stop kvs-etcd');
    await machines.run('kvs-machines stop db1.example.com >~/stop.log 2>&1 & echo $! >~/stop.pid');
    await machines.untilSuccess(`grep 'still waiting for the other members' ~/stop.log`);
    await machines.untilMetric('ALERTS{alertname="KvsViewStoreMemberDown",instance=~"db2.*"}');
    await machines.run('kill $(cat ~/stop.pid)');
    await machines.on('db1', 'systemctl is-active kvs-server');
  });

  test('updates a machine whose daemons are down', async () => {
    await machines.on('db2', 'systemctl stop kvs-{server,viewleader,etcd}');
    await machines.run('kvs-machines update db2.example.com');
    await machines.expectAllWrites();
  });

  test('is rebuilt from one machine', async () => {
    await machines.stopWriter();
    await machines.untilWell();
    const lost = ['db1', 'db2'];
    for (const action of ['off', 'erase', 'on'] as const) await machines.switch(action, ...lost);
    await machines.follow('Two machines are lost', 0, 'db3');
    for (const name of lost) await machines.follow(REPLACE, 1, name);
    await machines.untilWell();
    await machines.startWriter();
    await machines.expectAllWrites();
  });

  test('returns by itself after all machines have lost power', async () => {
    await machines.switch('off', ...NAMES);
    await machines.writerFails();
    await machines.switch('on', ...NAMES);
    await machines.untilWell();
    await machines.startWriter();
    await machines.expectAllWrites();
  });

  test('recovers from a disaster with a backup of the timer', async () => {
    await machines.survivesDisaster();
    await machines.follow('6. Take the first backup');
  });

  test('has run every block of the page', () => {
    expect(machines.page.unused()).toEqual([]);
  });
});
