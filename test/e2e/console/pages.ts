// What the tests in Chromium share.
import { expect } from '@jest/globals';
import { type Browser, chromium, type Locator, type Page } from 'playwright-core';

import { programPath } from '../../../src/tools/harness/spawned.js';
import { afterTest } from '../support.js';
import { WAIT_MS } from './support.js';

export function launch(): Promise<Browser> {
  return chromium.launch({ executablePath: programPath('chromium') ?? 'chromium' });
}

/** Signs in. The test fails if the page throws, breaks its policy, or calls another address. */
export async function openPage(
  browser: Browser,
  url: string,
  token: string,
  place: string,
): Promise<Page> {
  const page = await browser.newPage({ ignoreHTTPSErrors: true });
  page.setDefaultTimeout(WAIT_MS);
  const faults: string[] = [];
  page.on('pageerror', ({ message }) => faults.push(message));
  page.on('dialog', (dialog) => faults.push(dialog.message()) && dialog.dismiss());
  page.on('request', (request) => request.url().startsWith(url) || faults.push(request.url()));
  page.on('console', (line) => /Policy|Trusted/.test(line.text()) && faults.push(line.text()));
  afterTest(async () => {
    await page.close();
    expect(faults).toEqual([]);
  });
  await page.goto(`${url}#/${place}`);
  await page.getByLabel('Token').fill(token);
  await page.keyboard.press('Enter');
  return page;
}

/** Waits until the element is shown, and has this text. */
export async function shows(element: Locator, text: string | RegExp): Promise<void> {
  try {
    await element.filter({ hasText: text }).first().waitFor();
  } catch (cause) {
    throw new Error(`${text} is not in: ${await element.allTextContents()}`, { cause });
  }
}

export function card(page: Page, name: string | RegExp): Locator {
  return page.getByRole('region', { name });
}

export function click(within: Page | Locator, name: string): Promise<void> {
  return within.getByRole('button', { name, exact: true }).click();
}
