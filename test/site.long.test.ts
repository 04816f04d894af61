// The site that `make docs` builds.
import { spawnSync } from 'node:child_process';
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, relative } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { inflateSync } from 'node:zlib';

import { afterAll, beforeAll, describe, expect, jest, test } from '@jest/globals';
import { type Browser, chromium, type Page } from 'playwright-core';

import { programPath } from '../src/tools/harness/spawned.js';
import { describeWith } from './e2e/view-stores/shared.js';

jest.setTimeout(600_000);

const ROOT = fileURLToPath(new URL('..', import.meta.url));
const directory = mkdtempSync(join(tmpdir(), 'kvs-site-'));
afterAll(() => rmSync(directory, { recursive: true, force: true }));

function makeDocs(...args: string[]): { status: number | null; output: string } {
  // An installation or a build would replace files under the other tests.
  const options = ['-o', 'programs', 'docs', `ARGS=${args.join(' ')}`];
  const { status, stdout, stderr } = spawnSync('make', options, { cwd: ROOT, encoding: 'utf8' });
  return { status, output: stdout + stderr };
}

/** Returns the files below a folder that contain a text, and how often each does. */
function filesWith(folder: string, extension: string, text: string): Map<string, number> {
  const counts = readdirSync(folder, { recursive: true, encoding: 'utf8' })
    .filter((name) => name.endsWith(extension))
    .map((name) => join(folder, name))
    .map((path) => [path, readFileSync(path, 'utf8').split(text).length - 1] as const);
  return new Map(counts.filter(([, count]) => count > 0));
}

describe('the site', () => {
  const site = join(directory, 'site');
  beforeAll(() => {
    const { status, output } = makeDocs(site);
    if (status !== 0) throw new Error(output);
  });

  /** Returns the data of one of TypeDoc's scripts, which assign it as compressed JSON. */
  function dataOf(name: string) {
    const [, packed] = readFileSync(join(site, 'assets', name), 'utf8').split('"');
    return JSON.parse(inflateSync(Buffer.from(packed!, 'base64')).toString());
  }

  test('has its six parts in order', () => {
    const chapters: { text: string; children: { text: string }[] }[] = dataOf('navigation.js');
    const titles = chapters.map(({ text }) => text);
    expect(titles).toEqual(['Start', 'Concepts', 'Develop', 'Operate', 'Reference', 'Internals']);
    const reference = chapters[4]!.children.map(({ text }) => text);
    expect(reference).toEqual(expect.arrayContaining(['Glossary', 'API reference']));
  });

  test.each([
    ['Options', 'KVS_MIN_IN_SYNC'],
    ['Errors', 'LOCK_TIMEOUT'],
    ['Ranges_of_fields', '<table>'],
  ])('the page %s has its generated part', (page, text) => {
    expect(readFileSync(join(site, `documents/${page}.html`), 'utf8')).toContain(text);
  });

  describeWith('chromium')('in a browser without a network', () => {
    let browser: Browser;
    beforeAll(async () => {
      browser = await chromium.launch({ executablePath: programPath('chromium') ?? 'chromium' });
    });
    afterAll(() => browser.close());

    async function newPage(): Promise<Page> {
      const page = await browser.newPage({ offline: true });
      page.setDefaultTimeout(120_000);
      return page;
    }

    /** Returns the names of the results that the search box shows. */
    async function search(words: string): Promise<string[]> {
      const page = await newPage();
      await page.goto(pathToFileURL(join(site, 'index.html')).href);
      await page.locator('#tsd-search-status:empty').waitFor({ state: 'attached' });
      await page.click('#tsd-search-trigger');
      await page.keyboard.insertText(words);
      const results = page.locator('#tsd-search-results li');
      await results.first().waitFor();
      const names = await results.allInnerTexts();
      await page.close();
      return names.map((name) => name.split(/\.\s*/).at(-1)!.trim());
    }

    test.each([
      ['high availability', 'Plan a cluster'],
      ['disaster recovery', 'Back up and recover'],
      ['mTLS', 'Secure a cluster'],
    ])('a search for "%s" finds the glossary and "%s"', async (words, page) => {
      expect(await search(words)).toEqual(expect.arrayContaining(['Glossary', page]));
    });

    test.each([
      ['namespace', 'Choosing a namespace'],
      ['dead server', 'Add, replace and remove servers'],
      ['restore backup', 'Back up and recover'],
      ['replace a dead server', 'Add, replace and remove servers'],
      ['How do I restore a backup?', 'Back up and recover'],
      ['two machines are lost', 'Back up and recover'],
      ['error: COMPACTED', 'Errors'],
      ['--down-after', 'Options'],
      ['withLock', 'withLock'],
    ])('a search for "%s" has "%s" among its first three results', async (words, name) => {
      expect((await search(words)).slice(0, 3)).toContain(name);
    });

    test('draws the diagrams of every page', async () => {
      const sources = filesWith(join(ROOT, 'docs'), '.md', '```mermaid');
      const pages = filesWith(site, '.html', '<pre class="mermaid">');
      expect(sources.size).toBeGreaterThan(0);
      expect([...pages.values()].toSorted()).toEqual([...sources.values()].toSorted());
      const page = await newPage();
      const errors: Error[] = [];
      page.on('pageerror', (error) => errors.push(error));
      for (const [path, count] of pages) {
        await page.goto(pathToFileURL(path).href);
        // Mermaid draws a syntax error as a picture, too.
        const drawn = page.locator('.mermaid svg[aria-roledescription]');
        await drawn.nth(count - 1).waitFor();
        expect([path, await drawn.getByText('Syntax error').count()]).toEqual([path, 0]);
      }
      expect(errors).toEqual([]);
    });
  });
});

test('a link to a missing page or heading fails the build', () => {
  const pages = mkdtempSync(join(directory, 'pages-'));
  const links = [
    'no-page.md',
    'README.md#no-heading',
    '#not-here',
    `${relative(pages, ROOT)}/docs/api.md#no-export`,
  ];
  writeFileSync(join(pages, 'README.md'), '# Contents\n\n## Reference\n\n[Page](page.md)\n');
  writeFileSync(join(pages, 'page.md'), `# Page\n\n${links.map((to) => `[link](${to})`)}\n`);
  const { status, output } = makeDocs(join(directory, 'broken'), join(pages, 'README.md'));
  expect(status).not.toBe(0);
  for (const link of links) expect(output).toContain(link);
});
