// Editing in Chromium: the stored bytes are those that the user meant, and no typed text is lost.
import { setTimeout as sleep } from 'node:timers/promises';

import { afterAll, beforeAll, describe, expect, jest, test } from '@jest/globals';
import type { Browser, Locator, Page } from 'playwright-core';

import { EtcdCluster } from '../../../src/tools/harness/etcd-cluster.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { afterTest, temporaryDirectory } from '../support.js';
import { describeWith } from '../view-stores/shared.js';
import { card, click, launch, openPage, shows } from './pages.js';
import { SecureCluster, WAIT_MS } from './support.js';

jest.setTimeout(240_000);

let browser: Browser;
let secure: SecureCluster;

function open(place: string, token = secure.tokens.root, leader = secure.cluster.leader) {
  return openPage(browser, `https://${leader.ports!.http}/`, token, place);
}

function edit(key: string, namespace = 'default'): Promise<Page> {
  return open(`keys?${new URLSearchParams({ namespace, key })}`);
}

const field = (page: Page): Locator => page.getByLabel('Value');
const format = (page: Page): Locator => page.getByLabel('Format');
const focused = (page: Page): Promise<string> => page.locator(':focus').innerText();
const history = (page: Page): Locator => card(page, 'History').locator('li > :last-child');

async function save(page: Page): Promise<void> {
  await field(page).press('Control+Enter');
  await shows(page.getByRole('status'), 'Saved');
}

async function stored(key: string, namespace = 'default'): Promise<string | undefined> {
  return (await secure.kvs.namespace(namespace).get(key))?.value.toString();
}

async function ordered(name: string) {
  await secure.kvs.admin.namespaces.create(name, { kind: 'ordered' });
  return secure.kvs.namespace(name, { kind: 'ordered' });
}

describeWith('chromium')('in a browser', () => {
  beforeAll(async () => void (browser = await launch()));
  afterAll(() => browser?.close());

  describe('with one server', () => {
    beforeAll(async () => {
      secure = new SecureCluster(['--replicas', '1']);
      await secure.start('a');
    });
    afterAll(() => secure.stop());

    test('CRLF line ends are kept when a value is edited, and when one is pasted', async () => {
      await secure.kvs.set('crlf', 'a\r\nb');
      const page = await edit('crlf');
      expect(await field(page).inputValue()).toBe('a\nb');
      await field(page).press('Control+End');
      await page.keyboard.type('\nc');
      await save(page);
      expect(await stored('crlf')).toBe('a\r\nb\r\nc');

      await page.getByLabel('Prefix or key').fill('pasted');
      await click(page, 'Open or create');
      await card(page, 'pasted').getByLabel('Value').focus();
      await page.context().grantPermissions(['clipboard-write', 'clipboard-read']);
      await page.evaluate(String.raw`navigator.clipboard.writeText('x\r\ny\r\n')`);
      await page.keyboard.press('Control+V');
      await save(page);
      expect(await stored('pasted')).toBe('x\r\ny\r\n');
    });

    test('a binary value is replaced by text, and text by bytes', async () => {
      await secure.kvs.set('flag', Buffer.of(0, 255));
      const page = await edit('flag');
      expect(await format(page).inputValue()).toBe('base64');
      await field(page).fill('true');
      await format(page).selectOption('text');
      await save(page);
      expect(await stored('flag')).toBe('true');
      await format(page).selectOption('base64');
      expect(await field(page).inputValue()).toBe(btoa('true'));
      await field(page).fill('no base64!');
      await click(page, 'Save');
      await shows(page.getByRole('alert'), 'INVALID');
      await field(page).fill('AAE=');
      await save(page);
      expect(await stored('flag')).toBe('\0\x01');
    });

    test('JSON is shown indented, and an edit changes only what was edited', async () => {
      const json = '{"id":12345678901234567890,"on":false}';
      await secure.kvs.set('json', json);
      const page = await edit('json');
      const shown = await field(page).inputValue();
      expect(shown).toBe('{\n  "id": 12345678901234567890,\n  "on": false\n}');
      expect(await page.getByRole('button', { name: 'Save' }).isEnabled()).toBe(false);
      await field(page).fill(shown.replace('false', 'true'));
      await save(page);
      expect(await stored('json')).toBe(json.replace('false', 'true'));
    });

    test.each(['hashed', 'ordered', 'causal'] as const)(
      'what is typed during and after a slow save follows the saved text (%s)',
      async (kind) => {
        await secure.kvs.admin.namespaces.create(kind, { kind });
        await secure.kvs.namespace(kind).set('k', 'former');
        const page = await edit('k', kind);
        await page.route('**/api/*', (route) => sleep(300).then(() => route.continue()));
        await field(page).fill('saved');
        const hadAlert = `new MutationObserver(() => {
          window.hadAlert ||= document.querySelector('[role=alert]') !== null;
        }).observe(document.body, { childList: true, subtree: true })`;
        await page.evaluate(hadAlert);
        await page.keyboard.press('Control+Enter');
        await page.keyboard.type(' and typed on', { delay: 80 });
        await page.locator('[aria-busy=true]').waitFor({ state: 'detached' });
        expect(await field(page).inputValue()).toBe('saved and typed on');
        await save(page);
        await page.keyboard.type('!');
        await save(page);
        expect(await page.evaluate('window.hadAlert')).toBe(false);
        const isStored = async () => (await stored('k', kind)) === 'saved and typed on!';
        await waitFor('the last text', WAIT_MS, isStored);
      },
    );

    test('a draft outlasts other keys and pages, and a reload asks first', async () => {
      await secure.kvs.setr(['draft/a', 'draft/b'].map((key) => ({ key, value: key })));
      const page = await open('keys?prefix=draft/&key=draft/a');
      await field(page).fill('typed');
      await page.getByRole('link', { name: 'b', exact: true }).click();
      expect(await card(page, 'draft/b').getByLabel('Value').inputValue()).toBe('draft/b');
      await page.getByRole('link', { name: 'Overview' }).click();
      await page.getByRole('link', { name: 'Keys' }).click();
      await page.getByRole('navigation', { name: 'Unsaved edits' }).getByRole('link').click();
      expect(await field(page).inputValue()).toBe('typed');

      const questions: string[] = [];
      page.removeAllListeners('dialog');
      page.on('dialog', (dialog) => questions.push(dialog.type()) && dialog.dismiss());
      await page.evaluate('location.reload()');
      await waitFor('the question', WAIT_MS, () => questions.length > 0);
      await save(page);
      expect(await stored('draft/a')).toBe('typed');
      await page.reload();
      expect(questions).toEqual(['beforeunload']);
    });

    test('a typed key is that key, and is listed as it was typed', async () => {
      const keys = [String.raw`\\srv\share`, String.raw`C:\x64`, '❤️'];
      await secure.kvs.setr(keys.map((key) => ({ key, value: 'old' })));
      const page = await open('keys');
      for (const key of keys) {
        await page.getByRole('link', { name: key, exact: true }).waitFor();
        await page.getByLabel('Prefix or key').fill(key);
        await click(page, 'Open or create');
        expect(await card(page, key).getByLabel('Value').inputValue()).toBe('old');
        await field(page).fill('new');
        await save(page);
        expect(await stored(key)).toBe('new');
      }
    });

    test.each([
      ['expired', 'default'],
      ['expired', 'expiring'],
      ['deleted', 'default'],
    ])(
      'a key that is %s in the namespace %s returns only with a time to live',
      async (kind, name) => {
        if (name !== 'default') await ordered(name);
        const keys = secure.kvs.namespace(name);
        const page = await open(`keys?namespace=${name}`);
        await page.getByLabel('Prefix or key').fill(kind);
        await keys.set(kind, 'old', { ttlMs: kind === 'expired' ? 8000 : 3_600_000 });
        await click(page, 'Open or create');
        expect(await field(page).inputValue()).toBe('old');
        await field(page).fill('mine');
        if (kind === 'deleted') await keys.delete(kind);
        const conflict = page.locator('[data-conflict]');
        expect(await conflict.getAttribute('data-conflict')).toBe(kind);
        await conflict.getByRole('button').click();
        await click(page, 'Create');
        // The browser puts the focus into the field that lacks an answer.
        await page.locator('input:invalid:focus').waitFor();
        expect(await keys.get(kind)).toBeNull();
        await page.keyboard.type('600');
        await save(page);
        expect(await stored(kind, name)).toBe('mine');
        expect(Math.ceil((await keys.ttl(kind))! / 300_000)).toBe(2);
      },
    );

    test('the history has deletions and what came before, and Delete keeps the focus', async () => {
      const keys = await ordered('deletions');
      await keys.set('k', 'first');
      await keys.delete('k');
      await keys.set('k', 'second');
      const page = await edit('k', 'deletions');
      await page.locator('[data-end=created]').waitFor();
      expect(await history(page).allInnerTexts()).toEqual(['deleted', 'first']);
      await click(page, 'Delete…');
      await click(page.getByRole('dialog'), 'Delete');
      await history(page).nth(3).waitFor();
      const all = ['deleted', 'second', 'deleted', 'first'];
      expect(await history(page).allInnerTexts()).toEqual(all);
      expect(await focused(page)).toBe('Delete…');
    });

    test('Older keeps the focus, up to where the history is compacted', async () => {
      const keys = await ordered('compacted');
      for (let at = 0; at < 30; at += 1) await keys.set('k', `v${at}`);
      await keys.compact((await keys.revision()) - 24);
      const page = await edit('k', 'compacted');
      await click(page, 'Older');
      await shows(history(page).first(), 'v18');
      await page.keyboard.press('Enter');
      await page.locator('[data-end=compacted]').waitFor();
      expect(await history(page).allInnerTexts()).toEqual(['v8', 'v7', 'v6', 'v5']);
      expect(await focused(page)).toBe('Older');
      expect(await page.getByRole('alert').count()).toBe(0);
    });

    test('Next keeps the focus, and List searches again from the first page', async () => {
      const writes = Array.from({ length: 201 }, (_, at) => ({ key: `n/${100 + at}`, value: '' }));
      await secure.kvs.setr(writes);
      const page = await open('keys?prefix=n/');
      const first = card(page, 'Keys').getByRole('listitem').first();
      await click(page, 'Next');
      await shows(first, '200');
      await page.keyboard.press('Enter');
      await shows(first, '300');
      expect(await focused(page)).toBe('Next');
      await secure.kvs.set('n/0new', '');
      await click(page, 'List');
      await shows(first, '0new');
    });

    test('a full quota refuses a save, keeps the draft, and allows a delete', async () => {
      await secure.kvs.admin.namespaces.create('full', { maxBytes: 1024 });
      const keys = secure.kvs.namespace('full');
      await keys.set('k', 'x'.repeat(2000));
      const isFull = () =>
        keys.set('probe', 'x').then(
          () => false,
          ({ code }) => code === 'QUOTA_EXCEEDED',
        );
      await waitFor('the quota to apply', WAIT_MS, isFull);
      const page = await edit('k', 'full');
      await field(page).fill('y'.repeat(3000));
      await click(page, 'Save');
      await shows(page.getByRole('alert'), 'QUOTA_EXCEEDED');
      expect(await field(page).inputValue()).toBe('y'.repeat(3000));
      await click(page, 'Delete…');
      await click(page.getByRole('dialog'), 'Delete');
      await shows(page.getByRole('status'), 'Deleted');
      expect(await keys.get('k')).toBeNull();
    });

    test('a draft is saved after its token has expired, and another has signed in', async () => {
      await secure.kvs.set('late', 'old');
      const page = await edit('late');
      await field(page).fill('typed');
      // A short token from the start might expire before a slow browser has typed.
      const token = await secure.kvs.admin.tokens.create('root', { ttlMs: 3000 });
      await page.evaluate(`sessionStorage.setItem('kvs-token', '${token}')`);
      await page.getByRole('heading', { name: 'Sign in' }).waitFor();
      await shows(page.getByRole('alert'), 'UNAUTHENTICATED');
      await page.getByLabel('Token').fill(secure.tokens.root);
      await click(page, 'Sign in');
      await save(page);
      expect(await stored('late')).toBe('typed');
    });
  });

  describe('with three servers', () => {
    beforeAll(async () => {
      secure = new SecureCluster([]);
      await secure.start('a', 'b', 'c');
    });
    afterAll(() => secure.stop());

    test('previews name the copies that will lack, and refuse too many servers', async () => {
      const page = await open('servers');
      const dialog = page.getByRole('dialog');
      await click(page, 'Drain… server 3');
      expect(await dialog.locator('[data-copies]').getAttribute('data-copies')).toBe('2/3');
      await click(dialog, 'Cancel');
      await click(page, 'Preview a change');
      await dialog.getByRole('table').waitFor();
      expect(await dialog.locator('[data-copies]').count()).toBe(0);
      await dialog.getByRole('spinbutton').fill('200');
      await shows(dialog.getByRole('alert'), /INVALID.*100/);
      expect(await dialog.getByRole('table').count()).toBe(0);
      await dialog.getByRole('spinbutton').fill('2');
      await dialog.getByRole('table').waitFor();
    });

    test('no bucket counts as available while two servers are stopped', async () => {
      const page = await open('');
      const [servers, buckets] = [0, 1].map((at) => page.locator('.tiles .figure').nth(at));
      await shows(buckets!, /^2,048 of 2,048$/);
      await Promise.all(secure.cluster.servers.slice(1).map((server) => server.kill()));
      await shows(servers!, /^1 of 3$/);
      expect(await buckets!.innerText()).toBe('0 of 2,048');
      await page.locator('.health.critical').waitFor();
    });
  });

  describeWith('etcd')('on a standby', () => {
    test('a key is edited, and a draft outlasts the takeover', async () => {
      const etcd = await EtcdCluster.start({ directory: temporaryDirectory(), members: 1 });
      afterTest(() => etcd.stop());
      const store = ['--view-store', etcd.url(), '--insecure-view-store'];
      secure = new SecureCluster(['--replicas', '1', ...store], 2);
      afterTest(() => secure.stop());
      await secure.start('a');
      await (await ordered('config')).set('k', 'first');
      const active = await secure.cluster.activeLeader();
      const standby = secure.cluster.leaders.find((one) => one !== active)!;
      const page = await open('keys?namespace=config&key=k', secure.tokens.root, standby);
      await field(page).fill('second');
      await save(page);
      await shows(history(page), 'first');
      await field(page).fill('third');
      await active.kill();
      expect(await secure.cluster.activeLeader()).toBe(standby);
      await save(page);
      expect(await stored('k', 'config')).toBe('third');
      await page.getByRole('link', { name: 'Overview' }).click();
      await shows(card(page, 'Cluster'), `${standby.listen} active`);
    });
  });
});
