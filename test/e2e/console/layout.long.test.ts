// The built page in Chromium, with prepared answers for clusters of 3 to 48 servers.
import { fileURLToPath } from 'node:url';

import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';
import { type Browser, chromium, type Page } from 'playwright-core';

import { eventSentence } from '../../../src/core/reports/event-texts.js';
import { programPath } from '../../../src/tools/harness/spawned.js';
import { afterTest } from '../support.js';
import { describeWith } from '../view-stores/shared.js';
import { type Answers, answersOf } from './reports.js';
import { WAIT_MS } from './support.js';

jest.setTimeout(240_000);

const BUILT = fileURLToPath(new URL('../../../dist/programs/console', import.meta.url));

/** Returns the texts that reach beyond the window, or beyond an element that clips or scrolls. */
const CLIPPED = `new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)))
  .then(() => Array.from(document.querySelectorAll('td, dd, li, h2, p'), (element) => {
    const range = document.createRange();
    range.selectNodeContents(element);
    let limit = innerWidth;
    for (let box = element; box !== null; box = box.parentElement) {
      if (getComputedStyle(box).overflowX === 'visible') continue;
      limit = Math.min(limit, box.getBoundingClientRect().right);
    }
    return range.getBoundingClientRect().right > limit + 1 ? element.textContent : [];
  }).flat())`;

/** Returns a script that counts the pixels of the throughput chart that have a colour variable. */
function pixelsOf(variable: string): string {
  return `(() => {
    const canvas = document.querySelector('canvas');
    if (canvas === null) return 0;
    const { data } = canvas.getContext('2d').getImageData(0, 0, canvas.width, canvas.height);
    const color = getComputedStyle(document.body).getPropertyValue('${variable}');
    const wanted = color.match(/\\w\\w/g).map((digits) => parseInt(digits, 16));
    return data.filter((_, at) => at % 4 === 0
      && wanted.every((part, index) => Math.abs(data[at + index] - part) < 8)).length;
  })()`;
}

function joined(servers: string): string {
  return eventSentence({ kind: 'server-joined', server: 1 }, servers, 2);
}

describeWith('chromium')('the layout of the console', () => {
  let browser: Browser;
  beforeAll(async () => {
    browser = await chromium.launch({ executablePath: programPath('chromium') ?? 'chromium' });
  });
  afterAll(() => browser?.close());

  async function open(answers: Answers, place: string, width = 1280): Promise<Page> {
    const page = await browser.newPage({ viewport: { width, height: 800 } });
    page.setDefaultTimeout(WAIT_MS);
    const faults: string[] = [];
    page.on('pageerror', ({ message }) => faults.push(message));
    afterTest(async () => {
      await page.close();
      expect(faults).toEqual([]);
    });
    await page.route('**/*', (route) => {
      const [, name = '', type = 'html'] = /(\w*)(?:\.(\w+))?$/.exec(route.request().url())!;
      if (route.request().method() === 'GET') return route.fulfill({ path: `${BUILT}.${type}` });
      const isKnown = route.request().postDataJSON().after > 0;
      return route.fulfill({ json: isKnown ? [] : answers[name as keyof Answers] });
    });
    await page.goto(`http://localhost/#/${place}`);
    return page;
  }

  test.each([
    [3, 'healthy', 375],
    [12, 'down', 375],
    [48, 'moving', 375],
    [48, 'down', 900],
  ] as const)('no text is clipped with %i servers, %s, at %i px', async (size, state, width) => {
    const page = await open(answersOf(size, state), '', width);
    const isWhole = async (text: string): Promise<void> => {
      await page.getByText(text).first().waitFor();
      await expect(page.evaluate(CLIPPED)).resolves.toEqual([]);
    };
    await isWhole('50K');
    await page.getByRole('link', { name: 'Locks and clients' }).click();
    await isWhole('waiting for the disk');
    await page.getByRole('link', { name: 'Servers and data' }).click();
    await isWhole('12.3K');
    await page.getByRole('button', { name: 'Preview a change' }).click();
    await isWhole('New server');
  });

  test('the ring of 48 servers numbers each server, and colours it by its zone', async () => {
    const page = await open(answersOf(48, 'down'), 'servers');
    await page.locator('.ring .missing').waitFor();
    const fills = `new Set(Array.from(document.querySelectorAll('.ring .copy'),
      (path) => getComputedStyle(path).fill)).size`;
    expect(await page.evaluate(fills)).toBe(3);
    expect(await page.locator('.ring .label').count()).toBe(48);
    expect(await page.locator('.ring .bad').allTextContents()).toEqual(['48']);
  });

  test('the table of 48 servers begins with the one that is down, and can show all', async () => {
    const page = await open(answersOf(48, 'down'), 'servers');
    const names = page.getByRole('button', { name: /^Server \d+$/ });
    expect(await names.first().innerText()).toBe('Server 48');
    await page.getByRole('button', { name: 'Show all 48' }).click();
    await names.nth(47).waitFor();
  });

  test('a server that is down is not listed as receiving data', async () => {
    const page = await open(answersOf(3, 'down'), 'servers');
    await page.getByRole('table', { name: 'Copies by zone' }).waitFor();
    expect(await page.getByRole('table', { name: 'Servers that receive data' }).count()).toBe(0);
  });

  test('sizes that are hidden from a user are not shown as 0', async () => {
    const answers = answersOf(3, 'moving');
    const { servers, move } = answers.cluster;
    const cluster = {
      ...answers.cluster,
      isPartial: true,
      servers: servers.map((server) => ({ ...server, held: null, freeBytes: null })),
      move: { ...move!, recordsPlanned: 0, recordsMoved: 0, bytesPlanned: 0, bytesMoved: 0 },
    };
    const page = await open({ ...answers, cluster }, '');
    await page.getByText(joined('Servers 1–3')).first().waitFor();
    expect(await page.locator('main').innerText()).not.toMatch(/\b0 B|\b0 of 0|because/);
  });

  test('48 joins are one event, which opens to show its epochs', async () => {
    const answers = answersOf(48, 'moving');
    const page = await open(answers, '');
    await page.getByText(joined('Servers 1–48')).first().waitFor();
    const events = page.getByRole('region', { name: 'Recent events' });
    expect(await events.getByRole('listitem').count()).toBe(1);
    expect(await page.locator('.why strong').innerText()).toBe(joined('servers 1–48'));
    await events.getByText(joined('Servers 1–48')).click();
    await events.getByText(answers.epochs.at(-1)!.reason).waitFor();
  });

  test('the throughput chart has red marks only if operations have failed', async () => {
    const failing = await open(answersOf(3, 'down'), '');
    await failing.waitForFunction(pixelsOf('--critical'));
    const healthy = await open(answersOf(3, 'healthy'), '');
    await healthy.waitForFunction(pixelsOf('--reads'));
    expect(await healthy.evaluate(pixelsOf('--critical'))).toBe(0);
    await healthy.getByText('No failures').waitFor();
  });
});
