// The membership is set in one step, through any server, and taken back.
import { afterEach, describe, expect, jest, test } from '@jest/globals';

import { Writers } from '../writers.js';
import { clientOf, newCluster, temporaryDirectory, THROUGH_FAULTS_MS } from '../support.js';

jest.setTimeout(120_000);

const RECORDS = 4000;
let load: Writers | null = null;

afterEach(async () => {
  await load?.stop();
  load = null;
});

describe('kvs-client view change', () => {
  test('previews, moves, counts and goes back, under load, asked of a server', async () => {
    const directory = temporaryDirectory();
    const cluster = newCluster(directory, ['--replicas', '2']);
    await cluster.start(4);
    await cluster.settled(4);
    load = new Writers(await clientOf(cluster, THROUGH_FAULTS_MS), RECORDS, 512);
    await load.fill();
    await cluster.waitForStatus('all to be counted', 20_000, ({ records }) => records === RECORDS);
    load.start(16);
    const addresses = cluster.servers.map(({ listen }) => listen);
    const [gateway = ''] = addresses;
    const asked = (...args: string[]): ReturnType<typeof cluster.client> =>
      cluster.client([...args, '--leader', '', '--server', gateway, '-o', 'json']);
    const told = async (...args: string[]): Promise<Record<string, unknown>> => {
      const { code, stdout, stderr } = await asked(...args);
      // What takes more than two seconds says how far it is.
      const errors = stderr.replace(/^(?:view change|drain): .*\n/gm, '');
      expect({ args, code, errors }).toEqual({ args, code: 0, errors: '' });
      return JSON.parse(stdout.toString()) as Record<string, unknown>;
    };

    const three = addresses.slice(0, 3).join(',');
    const expected = await told('view', 'change', '--servers', three, '--dry-run');
    expect(expected).toMatchObject({ least_possible: 1024 });
    const done = await told('view', 'change', '--servers', three);
    // Nothing is inserted or deleted meanwhile: the preview is exact.
    const { moved, least_possible, records } = expected;
    expect(done).toMatchObject({ moved, least_possible, records });
    expect(await told('status')).toMatchObject({ servers: 4, view_change: { phase: 'idle' } });

    await told('settings', 'set', 'rebalance-rate=64KiB');
    const all = addresses.join(',');
    const { planned } = await told('view', 'change', '--servers', all, '--no-wait');
    expect(planned).toBeGreaterThanOrEqual(1024);
    await cluster.waitForStatus('something to have moved', 30_000, ({ viewChange }) => {
      return viewChange?.phase === 'moving' && viewChange.replicasMoved > 0;
    });
    await told('rebalance', 'cancel');
    await told('settings', 'set', 'rebalance-rate=0');
    const back = await cluster.waitForStatus('the old table', 30_000, ({ viewChange }) => {
      return viewChange?.phase === 'idle';
    });
    expect(back.members.map(({ buckets }) => buckets).filter((held) => held === 0)).toHaveLength(1);
    expect(back.viewChange).toMatchObject({ cancelled: true });
    await load.stop();
    expect(load.failures).toEqual([]);
    expect(await load.verify()).toEqual([]);

    const unknown = await asked('view', 'change', '--servers', `${gateway},nobody`);
    expect(unknown.code).toBe(1);
    expect(unknown.stderr).toMatch(/UNKNOWN_SERVER.*no server nobody/);
    const few = await asked('view', 'change', '--servers', gateway);
    expect(few.stderr).toMatch(/TOO_FEW_SERVERS.*writes need 2 in-sync replicas/);
    expect((await asked('view', 'change', '--servers', ' , ')).code).toBe(2);
  });

  test('a server is no view leader to another server', async () => {
    const cluster = newCluster();
    await cluster.start(1);
    await cluster.settled(1);
    const lost = cluster.addServer(['--leader', cluster.servers[0]?.listen ?? '']);
    await expect(lost).rejects.toThrow(
      /NOT_LEADER.*this is a server, not a view leader; use the view leader's address instead/,
    );
  });
});
