// The site that `make docs` builds.
import { type ChildProcessWithoutNullStreams, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, relative } from 'node:path';
import { fileURLToPath } from 'node:url';

import { afterAll, afterEach, beforeAll, describe, expect, jest, test } from '@jest/globals';
import { type Browser, type BrowserContextOptions, chromium, type Page } from 'playwright-core';

import { programPath } from '../../src/tools/harness/spawned.js';
import { describeWith } from '../e2e/view-stores/shared.js';

jest.setTimeout(900_000);

const ROOT = fileURLToPath(new URL('../..', import.meta.url));
const TELEPHONE = { width: 360, height: 740 };
const LAPTOP = { width: 1280, height: 800 };
const directory = mkdtempSync(join(tmpdir(), 'kvs-site-'));
afterAll(() => rmSync(directory, { recursive: true, force: true }));

const read = (...path: string[]): string => readFileSync(join(...path), 'utf8');

function makeDocs(...args: string[]): { status: number | null; output: string } {
  // An installation or a build would replace files under the other tests.
  const options = ['-o', 'programs', 'docs', `ARGS=${args.join(' ')}`];
  const { status, stdout, stderr } = spawnSync('make', options, { cwd: ROOT, encoding: 'utf8' });
  return { status, output: stdout + stderr };
}

/** Returns the texts of the files below a folder, by their path without the extension. */
function textsIn(folder: string, extension: string): Map<string, string> {
  const texts = readdirSync(folder, { recursive: true, encoding: 'utf8' })
    .filter((name) => name.endsWith(extension))
    .map((name) => [`/${name.slice(0, -extension.length)}`, read(folder, name)] as const);
  return new Map(texts);
}

/** Returns the pages that contain a text, and how often each does. */
function countsOf(pages: Map<string, string>, text: string): Map<string, number> {
  const counts = Array.from(pages, ([name, all]) => [name, all.split(text).length - 1] as const);
  return new Map(counts.filter(([, count]) => count > 0));
}

describe('the site', () => {
  const site = join(directory, 'site');
  const sources = textsIn(join(ROOT, 'docs'), '.md');
  /** Address → HTML. */
  const pages = new Map<string, string>();
  beforeAll(() => {
    const { status, output } = makeDocs(site);
    if (status !== 0) throw new Error(output);
    for (const [name, html] of textsIn(site, '.html')) pages.set(name.replace(/index$/, ''), html);
    pages.delete('/404');
  });

  test('has its six parts in order, with every guide', () => {
    const [menu] = /<aside class="VPSidebar".*?<\/aside>/s.exec(pages.get('/install')!)!;
    const titles = Array.from(menu.matchAll(/<h2.*?>(.*?)</g), ([, title]) => title);
    expect(titles).toEqual(['Start', 'Concepts', 'Develop', 'Operate', 'Reference', 'Internals']);
    expect(menu).toMatch(/>Reference<.*>Glossary<.*>API reference<.*>Internals</s);
    const guides = [...sources.keys()].filter((name) => !/^\/(?:README|api|decisions)/.test(name));
    expect(guides.filter((name) => !menu.includes(`href="${name}"`))).toEqual([]);
  });

  test.each([
    ['/configuration', 'KVS_MIN_IN_SYNC'],
    ['/errors', 'LOCK_TIMEOUT'],
    ['/internals/ranges', '<table'],
    ['/api/', 'href="/api/connect-options"'],
    ['/api/namespace', 'Returns the entry of a key'],
    ['/source/deploy/compose-yaml', 'services:'],
  ])('the page %s has its generated part', (address, text) => {
    expect(pages.get(address)).toContain(text);
  });

  test('every link of the built pages leads to a page and its heading', () => {
    const broken = [...pages].flatMap(([from, html]) =>
      Array.from(html.matchAll(/<a [^>]*?href="(?!https?:)([^"#]*)#?([^"]*)"/g))
        .filter(([, to, id]) => !pages.get(to || from)?.includes(id ? ` id="${id}"` : ''))
        .map(([, to, id]) => `${from}: ${to}#${id}`),
    );
    expect(broken).toEqual([]);
  });

  describeWith('chromium')('in a browser without a network', () => {
    let server: ChildProcessWithoutNullStreams;
    let origin: string;
    let browser: Browser;
    /** Errors of the pages, and their requests to other hosts. */
    const problems: string[] = [];

    beforeAll(async () => {
      server = spawn(process.execPath, [join(ROOT, 'scripts/docs/serve.mjs'), site, '0']);
      origin = /http:[/\d.:]+\d/.exec(String(await once(server.stdout, 'data')))![0];
      browser = await chromium.launch({
        executablePath: programPath('chromium') ?? 'chromium',
        args: ['--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1'],
      });
    });
    afterEach(async () => {
      for (const context of browser.contexts()) await context.close();
      if (problems.length > 0) throw new Error(problems.splice(0).join('\n'));
    });
    afterAll(async () => {
      server.kill();
      await browser.close();
    });

    async function newPage(options: BrowserContextOptions = {}): Promise<Page> {
      const page = await browser.newPage({ viewport: LAPTOP, ...options });
      page.setDefaultTimeout(120_000);
      const report = (problem: unknown) => problems.push(`${page.url()}: ${String(problem)}`);
      page.on('pageerror', report);
      page.on('console', (message) => message.type() === 'error' && report(message.text()));
      page.on('request', (request) => request.url().startsWith(origin) || report(request.url()));
      return page;
    }

    /** Loads a page, and waits until its scripts have started. */
    async function open(page: Page, address: string): Promise<void> {
      await page.goto(origin + address);
      await page
        .locator('.VPSwitchAppearance[title^=Switch]')
        .first()
        .waitFor({ state: 'attached' });
    }

    /** Returns the addresses of the results that the search box shows, without their anchors. */
    async function search(words: string): Promise<string[]> {
      const page = await newPage();
      await open(page, '/');
      await page.click('#local-search button');
      await page.fill('#localsearch-input', words);
      // An excerpt of the text is shown, with the words marked.
      await page.locator('.result .excerpt mark').first().waitFor({ state: 'attached' });
      const results = await page.locator('a.result').all();
      const links = await Promise.all(results.map((result) => result.getAttribute('href')));
      return links.map((link) => link!.split('#')[0]!);
    }

    test.each([
      ['high availability', '/production'],
      ['disaster recovery', '/backups'],
      ['mTLS', '/security'],
    ])('a search for "%s" finds the glossary and %s', async (words, address) => {
      expect(await search(words)).toEqual(expect.arrayContaining(['/glossary', address]));
    });

    test.each([
      ['two-phase commit', '/internals/transactions'],
      ['install', '/install'],
      ['docker compose', '/docker'],
      ['distributed lock', '/ordered'],
      ['express session', '/frameworks'],
      ['add a server', '/scaling'],
      ['consistent hashing', '/placement'],
      ['migrate from etcd', '/etcd'],
      ['time to live', '/nodejs'],
      ['prometheus', '/monitoring'],
      ['namespace', '/namespaces'],
      ['dead server', '/scaling'],
      ['restore backup', '/backups'],
      ['replace a dead server', '/scaling'],
      ['How do I restore a backup?', '/backups'],
      ['two machines are lost', '/backups'],
      ['error: COMPACTED', '/errors'],
      ['--down-after', '/configuration'],
      ['withLock', '/api/namespace'],
    ])('a search for "%s" has %s among its first three results', async (words, address) => {
      expect((await search(words)).slice(0, 3)).toContain(address);
    });

    test('every page loads without an error, draws its diagrams, and fits the screen', async () => {
      const diagrams = countsOf(sources, '```mermaid');
      expect(diagrams.size).toBeGreaterThan(0);
      expect(countsOf(pages, 'class="diagram"')).toEqual(diagrams);
      const page = await newPage();
      const tooWide: string[] = [];
      for (const address of pages.keys()) {
        await open(page, address);
        // Mermaid rejects a diagram with a syntax error, which is then an error of the page.
        const count = diagrams.get(address);
        if (count)
          await page
            .locator('.diagram > svg')
            .nth(count - 1)
            .waitFor();
        for (const size of [TELEPHONE, LAPTOP]) {
          await page.setViewportSize(size);
          const width = await page.evaluate<number>('document.documentElement.scrollWidth');
          if (width > size.width) tooWide.push(`${address}: ${width} of ${size.width} px`);
        }
      }
      expect(tooWide).toEqual([]);
    });

    test.each([
      ['light', 'dark', 'rgb(35, 41, 54)'],
      ['dark', 'light', 'rgb(238, 240, 244)'],
    ] as const)('the switch turns %s charts and diagrams %s', async (colorScheme, other, fill) => {
      const page = await newPage({ colorScheme });
      const chart = () => page.locator('img.chart:visible').getAttribute('src');
      await open(page, '/');
      expect(await chart()).toBe(`/media/growth-${colorScheme}.svg`);
      await open(page, '/how-it-works');
      await page.locator('.diagram > svg').waitFor();
      await page.locator('.VPSwitchAppearance:visible').click();
      const node = "document.querySelector('.diagram .node rect')";
      await page.waitForFunction(`getComputedStyle(${node}).fill === '${fill}'`);
      await open(page, '/');
      expect(await chart()).toBe(`/media/growth-${other}.svg`);
    });
  });
});

test('the site has the colours of the console', () => {
  const coloursIn = (path: string) => read(ROOT, path).match(/--[\w-]+: #\w+/g)!;
  expect(coloursIn('src/console/page/style.css')).toEqual(
    expect.arrayContaining(coloursIn('scripts/docs/vitepress/theme/style.css')),
  );
});

test('a link to a missing page or heading fails the build', () => {
  const pages = mkdtempSync(join(directory, 'pages-'));
  const links = [
    'no-page.md',
    'README.md#no-heading',
    '#not-here',
    `${relative(pages, ROOT)}/docs/api.md#no-export`,
    `${relative(pages, ROOT)}/src/no-file.ts`,
  ];
  writeFileSync(join(pages, 'README.md'), '# Contents\n\n## Reference\n\n[Page](page.md)\n');
  writeFileSync(join(pages, 'page.md'), `# Page\n\n${links.map((to) => `[link](${to})`)}\n`);
  const { status, output } = makeDocs(join(directory, 'broken'), join(pages, 'README.md'));
  expect(status).not.toBe(0);
  for (const link of links) expect(output).toContain(link);
});
