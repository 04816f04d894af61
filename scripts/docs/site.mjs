// Builds the site with VitePress. Fails if a link leads to no file or heading.
//
//   node scripts/docs/site.mjs [DIRECTORY [CONTENTS]]    default: site, docs/README.md
//
// The headings and links of the page CONTENTS give the menu.
import { cpSync, mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import process from 'node:process';

import { build } from 'vitepress';

import { ROOT } from './generated.ts';
import { Pages } from './pages.mjs';
import { writeReference } from './reference.mjs';

const outDir = resolve(process.argv[2] ?? join(ROOT, 'site'));
const CONTENTS = resolve(process.argv[3] ?? join(ROOT, 'docs/README.md'));

// VitePress finds its packages from the working directory, and from the folder of the pages.
process.chdir(import.meta.dirname);
mkdirSync('.cache', { recursive: true });
const stage = mkdtempSync(resolve('.cache/site-'));
process.once('exit', () => rmSync(stage, { recursive: true }));
process.once('SIGINT', () => process.exit(130));

const pages = new Pages(stage, await writeReference(join(stage, 'api')));
pages.add(resolve('home.md'));
const contents = pages.add(CONTENTS);
for (const name of readdirSync(dirname(CONTENTS), { recursive: true }).toSorted()) {
  if (name.endsWith('.md')) pages.add(join(dirname(CONTENTS), name));
}
const broken = pages.brokenLinks();
if (broken.length > 0) {
  process.stderr.write(`${broken.join('\n')}\n`);
  process.exit(1);
}

/** Returns a group of the menu for each chapter of a page, with the pages to which it links. */
function menuOf(address) {
  const listed = new Set();
  const [, ...chapters] = pages.textOf(address).split('\n## ');
  return chapters.map((chapter) => ({
    text: chapter.split('\n', 1)[0],
    collapsed: true,
    items: Array.from(chapter.matchAll(/\[([^\]]*)\]\((\/[^)#]*)/g))
      .filter(([, , link]) => !listed.has(link) && listed.add(link))
      .map(([, text, link]) => ({ text: pages.titleOf(link) ?? text, link })),
  }));
}

const back = { text: '← All documentation', link: contents };
const main = menuOf(contents);
for (const chapter of main.slice(0, 3)) chapter.collapsed = false;
main[0].items.unshift({ text: pages.titleOf(contents), link: contents });
const sidebar = { '/': main };
for (const link of ['/api/', '/decisions/']) {
  sidebar[link] = [{ items: [back, { text: pages.titleOf(link), link }] }, ...menuOf(link)];
}

cpSync('vitepress', join(stage, '.vitepress'), { recursive: true });
cpSync(join(ROOT, 'src/console/page/icon.svg'), join(stage, 'public/icon.svg'));
writeFileSync(join(stage, '.vitepress/sidebar.json'), JSON.stringify(sidebar));
await build(stage, { outDir });
