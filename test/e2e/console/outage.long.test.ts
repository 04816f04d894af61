// The console of a standby that was never active, after all other processes have ended (U5).
import { expect, jest, test } from '@jest/globals';
import { chromium } from 'playwright-core';

import { EtcdCluster } from '../../../src/tools/harness/etcd-cluster.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { programPath } from '../../../src/tools/harness/spawned.js';
import { afterTest, temporaryDirectory } from '../support.js';
import { describeWith } from '../view-stores/shared.js';
import { SecureCluster, WAIT_MS } from './support.js';

jest.setTimeout(240_000);

describeWith('etcd', 'chromium')('a newly opened console', () => {
  test('shows the last known state with its age, to each user what it may see', async () => {
    const etcd = await EtcdCluster.start({ directory: temporaryDirectory(), members: 1 });
    afterTest(() => etcd.stop());
    const store = ['--view-store', etcd.url(), '--insecure-view-store'];
    const secure = new SecureCluster(['--replicas', '1', ...store], 2);
    afterTest(() => secure.stop());
    await secure.start('a');
    const { cluster, tokens, kvs } = secure;
    await kvs.admin.namespaces.create('payroll');
    const revoked = await secure.newToken('former');
    await kvs.admin.tokens.revoke('former');
    const active = await cluster.activeLeader();
    const standby = cluster.leaders.find((one) => one !== active)!;
    const [root, reader] = [tokens.root, tokens.reader].map((one) => secure.visitor(one, standby));
    const { epoch } = await cluster.status();
    await waitFor('the standby to read the view', WAIT_MS, async () => {
      return Number(/^kvs_epoch (\d+)/m.exec((await root!.send('/metrics')).body)?.[1]) >= epoch;
    });
    await etcd.stop();
    const lostMs = performance.now();
    await active.kill();

    const own = await reader!.call('cluster', {});
    expect(own).toMatchObject({ user: 'reader', ageMs: expect.any(Number) });
    expect(JSON.stringify(own)).not.toMatch(/payroll|former/);
    await expect(secure.visitor('', standby).call('cluster', {})).rejects.toMatchObject({
      status: 401,
    });
    const key = (name: string) => reader!.call('key', { namespace: 'default', key: name });
    await key('public/key');
    await expect(key('private')).rejects.toMatchObject({ code: 'NOT_ALLOWED' });
    const address = cluster.servers[0]!.listen;
    await cluster.servers[0]!.kill();

    const browser = await chromium.launch({
      executablePath: programPath('chromium') ?? 'chromium',
    });
    afterTest(() => browser.close());
    const page = await browser.newPage({ ignoreHTTPSErrors: true });
    page.setDefaultTimeout(WAIT_MS);
    const signIn = async (token: string): Promise<void> => {
      await page.getByLabel('Token').fill(token);
      await page.keyboard.press('Enter');
    };
    await page.goto(`https://${standby.ports!.http}/`);
    await signIn(revoked);
    await page.getByText('this standby view leader cannot verify the token').waitFor();
    await page.getByRole('button', { name: 'Sign out' }).click();
    await signIn(tokens.root);
    await page.getByText(/Last known state: epoch \d+, confirmed \d+\w+ ago/).waitFor();
    await page.getByText('No server is up').waitFor();
    await page.getByRole('link', { name: 'Servers and data' }).click();
    await page
      .getByRole('row')
      .filter({ hasText: `${address}silent` })
      .waitFor();
    const leastMs = Math.floor(performance.now() - lostMs);
    const { ageMs, namespaces } = await root!.call('cluster', {});
    expect(ageMs).toBeGreaterThanOrEqual(leastMs);
    expect(namespaces.map(({ name }) => name)).toEqual(['default', 'payroll']);

    etcd.members[0]!.start();
    await page.getByText('Last known state').waitFor({ state: 'detached' });
  });
});
