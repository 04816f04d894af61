// The console in Chromium. The tests share one browser and one cluster, whose servers change last.
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';

import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';
import type { Browser, Locator, Page } from 'playwright-core';

import { capitalized } from '../../../src/console/page/format.js';
import type { EpochEvent } from '../../../src/core/reports/epoch-event.js';
import { eventSentence } from '../../../src/core/reports/event-texts.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import type { Problem } from '../../../src/wire/gen/kvs/v1/leader.js';
import { ANY_TEXT, patternFrom } from '../../support/reports.js';
import { afterTest } from '../support.js';
import { describeWith } from '../view-stores/shared.js';
import { card, click, launch, openPage, shows } from './pages.js';
import { SecureCluster, WAIT_MS } from './support.js';

jest.setTimeout(240_000);

const HOSTILE = `</textarea><img src=x onerror="document.title='run'"><script>alert(1)</script>`;

/** Returns a pattern for the console's sentence. `who` may have `ANY_TEXT`. */
function sentence(event: EpochEvent, who: string, servers = 1): string {
  return patternFrom(() => eventSentence(event, who, servers));
}

const JOIN = { kind: 'server-joined', server: 4 } as const;
const SLOWNESS = [1, 2].flatMap((servers) => {
  const lag = { server: 1, reporter: 2, lagMs: 0, othersMs: 0 };
  return (['server-slow', 'server-recovered'] as const).map((kind) =>
    sentence({ kind, ...lag }, `server${ANY_TEXT}`, servers),
  );
});

/** Presses Tab until the element has the focus. */
async function tabTo(page: Page, element: Locator): Promise<void> {
  await element.waitFor();
  for (let presses = 0; (await element.and(page.locator(':focus')).count()) === 0; presses += 1) {
    expect(presses).toBeLessThan(60);
    await page.keyboard.press('Tab');
  }
}

describeWith('chromium')('in a browser', () => {
  let secure: SecureCluster;
  let browser: Browser;
  let url: string;
  beforeAll(async () => {
    secure = new SecureCluster([]);
    browser = await launch();
    await secure.start('a', 'b', HOSTILE);
    await secure.kvs.admin.namespaces.create('config', { kind: 'ordered' });
    url = `https://${secure.cluster.leader.ports!.http}/`;
  });
  afterAll(async () => {
    await browser?.close();
    await secure.stop();
  });

  const open = (token: string, place = ''): Promise<Page> => openPage(browser, url, token, place);

  test('a key is edited, and a write in between is not overwritten unseen', async () => {
    const keys = secure.kvs.namespace('config').text();
    await keys.set('app/mode', 'first');
    const page = await open(secure.tokens.root, 'keys?namespace=config');
    await page.getByRole('link', { name: 'app/' }).click();
    await click(page, 'Watch');
    await shows(card(page, /^Live changes/), 'watching');
    await page.getByRole('link', { name: 'mode' }).click();
    await page.getByLabel('Value').fill('second');
    await click(page, 'Save');
    await shows(card(page, 'History'), 'first');
    await shows(card(page, /^Live changes/), 'second');
    expect((await keys.get('app/mode'))?.value).toBe('second');

    await page.getByLabel('Value').fill('mine');
    await keys.set('app/mode', 'theirs');
    await click(page, 'Save');
    await shows(page.getByRole('alert'), 'CONDITION_NOT_MET');
    await shows(page.getByRole('alert'), 'theirs');
    expect(await page.getByLabel('Value').inputValue()).toBe('mine');
    expect((await keys.get('app/mode'))?.value).toBe('theirs');
    await page.getByRole('button', { name: 'Keep my text' }).click();
    await click(page, 'Save');
    await shows(page.getByRole('status'), 'Saved');
    expect((await keys.get('app/mode'))?.value).toBe('mine');
  });

  test('a reader cannot write, and is signed out when its token is revoked', async () => {
    await secure.kvs.set('public/news', 'old');
    const page = await open('reader.wrong', 'keys?prefix=public/&key=public/news');
    await shows(page.getByRole('alert'), 'the token is not valid');
    await page.getByLabel('Token').fill(secure.tokens.reader);
    await click(page, 'Sign in');
    await page.getByLabel('Value').fill('new');
    await click(page, 'Save');
    await shows(page.getByRole('alert'), 'reader may not write the key "public/news"');
    expect((await secure.kvs.text().get('public/news'))?.value).toBe('old');
    await page.getByRole('link', { name: 'Servers and data' }).click();
    await click(page, 'Pause');
    await shows(page.getByRole('alert'), 'only administrators may');
    await secure.kvs.admin.tokens.revoke('reader');
    await page.getByRole('heading', { name: 'Sign in' }).waitFor();
  });

  test('hostile values, keys, zones and holders are shown as text, and run no script', async () => {
    const keys = secure.kvs.namespace('config', { kind: 'ordered' });
    const key = HOSTILE.replaceAll('/', '');
    await keys.set(key, HOSTILE);
    const lock = await keys.lock(HOSTILE, { value: HOSTILE, ttlMs: WAIT_MS });
    afterTest(() => lock.release());
    const page = await open(secure.tokens.root, 'keys?namespace=config');
    const isHarmless = async (): Promise<void> => {
      expect(await page.locator('main img, main script').count()).toBe(0);
      expect(await page.title()).toMatch(/ · kvs$/);
    };
    await page.getByRole('link', { name: key }).click();
    expect(await page.getByLabel('Value').inputValue()).toBe(HOSTILE);
    await click(page, 'Watch');
    await shows(card(page, /^Live changes/), 'watching');
    await keys.set(key, HOSTILE);
    await shows(card(page, /^Live changes/), HOSTILE);
    await shows(card(page, 'History'), HOSTILE);
    await isHarmless();
    await page.getByRole('link', { name: 'Locks and clients' }).click();
    await shows(card(page, 'Locks').getByRole('row'), `${HOSTILE}${HOSTILE}${lock.token}`);
    await isHarmless();
    await page.getByRole('link', { name: 'Servers and data' }).click();
    await shows(card(page, 'Servers'), `Zone ${HOSTILE}`);
    await isHarmless();
    // The policy would stop a later mistake of the page, too.
    const mistake = `try { document.body.innerHTML = '<b>'; } catch (error) { error.name }`;
    page.removeAllListeners('console');
    expect(await page.evaluate(mistake)).toBe('TypeError');
  });

  test('another site can neither call nor frame the console', async () => {
    const site = createServer((_, response) =>
      response.end(`<!doctype html><iframe src="${url}">`),
    );
    afterTest(() => void site.close().closeAllConnections());
    await once(site.listen(0, '127.0.0.1'), 'listening');
    const page = await browser.newPage({ ignoreHTTPSErrors: true });
    afterTest(() => page.close());
    await page.goto(`http://127.0.0.1:${(site.address() as AddressInfo).port}/`);
    expect(page.frames()[1]!.url()).not.toBe(url);
    const request = JSON.stringify({
      method: 'POST',
      headers: {
        'content-type': 'application/json',
        authorization: `Bearer ${secure.tokens.root}`,
      },
      body: '{"paused":true}',
    });
    const attack = `fetch('${url}console/api/pause', ${request}).catch((error) => error.name)`;
    expect(await page.evaluate(attack)).toBe('TypeError');
    expect((await secure.cluster.status()).viewChange?.paused).toBe(false);
  });

  test('queues, leases, watches and the load are shown', async () => {
    const keys = secure.kvs.namespace('config', { kind: 'ordered' });
    const lock = await keys.lock('nightly', { value: 'worker-1', ttlMs: WAIT_MS });
    const waiting = keys.lock('nightly', { value: 'worker-2', ttlMs: WAIT_MS });
    const watch = await keys.watch({ prefix: 'flags/' });
    void watch.next();
    afterTest(() =>
      Promise.all([watch.close(), lock.release()]).then(async () => (await waiting).release()),
    );
    const page = await open(secure.tokens.root, 'clients');
    await shows(card(page, 'Locks').getByRole('row'), /nightly.*worker-1.*worker-2/);
    await shows(card(page, 'Leases'), 'of 1 min');
    await shows(card(page, 'Watches').getByRole('row'), /config.*flags\/\*.*root/);
    await shows(card(page, 'Slowest recent operations').getByRole('row'), /root.*ago/);
    await page.getByRole('link', { name: 'Overview' }).click();
    await waitFor('the charts to have writes', WAIT_MS, async () => {
      await secure.kvs.set('load', 'v');
      return /Write p50 \d/.test(await card(page, 'Latency').innerText());
    });
    await shows(card(page, 'Throughput'), /Writes (?:0\.|[1-9])/);
  });

  test('the keyboard is enough to create, find and delete a key, also in a narrow window', async () => {
    await secure.kvs.set('typed/a', 'v');
    const page = await open(secure.tokens.root);
    await page.setViewportSize({ width: 360, height: 700 });
    const press = async (element: Locator): Promise<void> => {
      await tabTo(page, element);
      await page.keyboard.press('Enter');
    };
    for (const name of ['Overview', 'Servers and data', 'Locks and clients', 'Keys']) {
      await press(page.getByRole('link', { name, exact: true }));
      await page.getByRole('heading', { name, level: 1 }).waitFor();
      expect(await page.evaluate('document.documentElement.scrollWidth')).toBe(360);
    }
    await tabTo(page, page.getByLabel('Prefix or key'));
    await page.keyboard.type('typed/b');
    await press(page.getByRole('button', { name: 'Open or create' }));
    await tabTo(page, page.getByLabel('Value'));
    await page.keyboard.type('by hand');
    await page.keyboard.press('Control+Enter');
    await page.getByRole('link', { name: 'b', exact: true }).waitFor();
    expect((await secure.kvs.text().get('typed/b'))?.value).toBe('by hand');

    await tabTo(page, page.getByRole('link', { name: 'a', exact: true }));
    await page.keyboard.press('ArrowDown');
    expect(await page.locator(':focus').innerText()).toBe('b');
    await press(page.getByRole('button', { name: 'Delete…' }));
    await page.getByRole('dialog').waitFor();
    await page.keyboard.press('Escape');
    await page.getByRole('dialog', { includeHidden: true }).waitFor({ state: 'detached' });
    expect(await page.locator(':focus').innerText()).toBe('Delete…');
    await page.keyboard.press('Enter');
    await press(page.getByRole('dialog').getByRole('button', { name: 'Delete' }));
    await shows(page.getByRole('status'), 'Deleted');
    expect(await secure.kvs.get('typed/b')).toBeNull();
  });

  test('a join is previewed, and the data is seen to move, and why', async () => {
    const writes = Array.from({ length: 256 }, (_, at) => ({ key: `row/${at}`, value: 'v' }));
    await secure.kvs.setr(writes);
    const page = await open(secure.tokens.root, 'servers');
    await click(page, 'Preview a change');
    await shows(page.getByRole('dialog').getByRole('row'), /New server 4.*0 → 1,024/);
    await page.keyboard.press('Escape');
    const move = card(page, /^Data movement/);
    const showsJoin = (subject: string): Promise<unknown> => {
      return waitFor(`"${subject}" to name the join`, WAIT_MS, async () => {
        const why = (await move.locator('.why').allTextContents()).join();
        if (new RegExp(`^${subject} because ${sentence(JOIN, 'server 4')}`).test(why)) return true;
        // The card names the last three events of servers, and catching up is a move of its own.
        return new RegExp(`^${subject} because .*(?:${SLOWNESS.join('|')})`).test(why);
      });
    };
    await click(move, 'Pause');
    await shows(move, 'Paused');
    await secure.cluster.addServer(['--zone', 'a']);
    await showsJoin('Data has to move');
    await shows(move, '0 of 1,024');
    await shows(move.getByRole('row'), /^Server 4Servers? \d/);
    // A server that was slow is a learner, too.
    await shows(page.locator('.ring .learner'), /^Server 4$/);
    await click(move, 'Resume');
    await showsJoin('Data last moved');
    await shows(card(page, 'Servers').getByRole('row'), /^Server 4.*up1,024/);
    await shows(card(page, 'Epochs'), new RegExp(sentence(JOIN, 'Server 4')));
    expect(await page.locator('[data-first-epoch]').count()).toBe(0);

    const dialog = page.getByRole('dialog');
    // The dialog reads its preview once, and a slow server is in no replica set at that time.
    await waitFor('the preview of the drain', WAIT_MS, async () => {
      await click(page, 'Drain… server 4');
      await shows(dialog, 'Bucket copies to move');
      const rows = dialog.getByRole('row').filter({ hasText: /Server 4.*1,024 → 0/ });
      if ((await rows.count()) === 1) return true;
      await click(dialog, 'Cancel');
      return false;
    });
    await click(dialog, 'Drain server 4');
    await shows(card(page, 'Servers').getByRole('row'), /^Server 4.*drained0/);
  });

  test('a killed server is shown with what to do, and so is a killed view leader', async () => {
    const page = await open(secure.tokens.root);
    await shows(card(page, 'Health'), 'The cluster is healthy');
    const [server] = secure.cluster.servers;
    const address = server!.listen;
    await server!.kill();
    await shows(card(page, 'Health'), 'with fewer servers or copies than wanted');
    const isMissing = ({ facts, summary }: Problem): boolean =>
      facts?.kind === 'server-missing' && summary.includes(address);
    const { problems } = await secure.cluster.waitForStatus('the missing server', WAIT_MS, (now) =>
      now.problems.some(isMissing),
    );
    const { summary, steps } = problems.find(isMissing)!;
    const start = steps.find((step) => step.includes('`kvs-server '))!.replaceAll('`', '');
    // The time of silence follows the address, and rises.
    const words = [summary.slice(0, summary.indexOf(address) + address.length), start];
    await shows(
      card(page, 'Health'),
      new RegExp(words.map((part) => RegExp.escape(capitalized(part))).join('.*')),
    );
    await page.getByRole('link', { name: 'Servers and data' }).click();
    await shows(card(page, 'Servers').getByRole('row'), `${address}down`);
    await page.locator('.ring .missing').waitFor();
    await secure.cluster.leader.kill();
    await shows(page.getByRole('alert'), 'What you see is out of date');
  });

  test('after a restart of the view leader, the list of epochs says where it begins', async () => {
    const { cluster, kvs, tokens } = secure;
    if (cluster.leader.alive) await cluster.leader.kill();
    await cluster.restartLeader(cluster.leader);
    await kvs.admin.namespaces.create('later');
    const { epoch } = (await cluster.epochs())[0]!;
    expect(epoch).toBeGreaterThan(1);
    const page = await openPage(
      browser,
      `https://${cluster.leader.ports!.http}/`,
      tokens.root,
      'servers',
    );
    const epochs = card(page, 'Epochs');
    await shows(epochs.getByRole('listitem'), 'later');
    await shows(epochs.locator(`[data-first-epoch="${epoch}"]`), new RegExp(`\\b${epoch}\\b`));
    expect(await epochs.locator('li .epoch').last().innerText()).toBe(String(epoch));
  });
});
