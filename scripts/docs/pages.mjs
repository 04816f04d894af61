// Copies the pages, and all files to which they link, into the folder that VitePress builds.
// The links of a committed page name files of the repository. Those of its copy name addresses.
import {
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { basename, dirname, join, relative, resolve } from 'node:path';

import { completePage, ROOT } from './generated.ts';
import { slugify } from './vitepress/markdown.mjs';

/** Matches code, which stays as it is, or else the target of a link or an image. */
const CODE_OR_TARGET = /(`+)[^]*?(?<!`)\1(?!`)|(?<=\]\(| src="| srcset=")(?![a-z]+:|\/)[^)\s"]+/g;
const FENCE = /^ *```[^]*?^ *```/gm;
const IMAGE = /\.(?:png|svg)$/;

const SPECIAL = {
  'scripts/docs/home.md': '/',
  'docs/README.md': '/overview',
  'docs/api.md': '/api/',
  'README.md': '/project/readme',
};

function addressOf(path) {
  const name = relative(ROOT, path).replace(/^(?:\.\.\/)+/, '');
  if (IMAGE.test(name)) return `/media/${basename(name)}`;
  // VitePress would treat an address with an extension as a download.
  if (!name.endsWith('.md')) return `/source/${name.replaceAll('.', '-')}`;
  const short = name.replace(/(?:README)?\.md$/, '').toLowerCase();
  return SPECIAL[name] ?? (short.startsWith('docs/') ? short.slice(4) : `/project/${short}`);
}

/** Returns a page that shows a source file, or lists a folder. */
function sourcePage(path) {
  const body = statSync(path).isDirectory()
    ? readdirSync(path).map((name) => `- [${name}](${basename(path)}/${name})`)
    : ['``````text', readFileSync(path, 'utf8').trimEnd(), '``````'];
  const head = ['---', 'search: false', 'aside: false', '---', `# \`${relative(ROOT, path)}\``];
  return [...head, '', ...body].join('\n');
}

export class Pages {
  /** Address → the text of the copy. */
  #texts = new Map();
  #links = [];
  #stage;
  #exports;

  /** `exports`: the list of the API reference's pages, in Markdown. */
  constructor(stage, exports) {
    this.#stage = stage;
    this.#exports = exports;
  }

  /** Copies a file and everything to which it links. Returns its address. */
  add(path) {
    const address = addressOf(path);
    if (this.#texts.has(address)) return address;
    this.#texts.set(address, '');
    if (IMAGE.test(path)) {
      cpSync(path, join(this.#stage, 'public', address));
      return address;
    }
    const original = path.endsWith('.md') ? completePage(path) : sourcePage(path);
    let text = original.replace(CODE_OR_TARGET, (all, code) =>
      code ? all : this.#follow(path, all),
    );
    if (address === '/api/') text += this.#exports;
    this.#texts.set(address, text);
    const copy = join(this.#stage, `${address.replace(/\/$/, '/index')}.md`);
    mkdirSync(dirname(copy), { recursive: true });
    writeFileSync(copy, text);
    return address;
  }

  textOf(address) {
    return this.#texts.get(address) ?? '';
  }

  /** Returns the first heading of a page, unless that is only the name of the project. */
  titleOf(address) {
    return /^# (?!kvs$)(.*)/.exec(this.textOf(address).split('\n', 1)[0])?.[1].replaceAll('`', '');
  }

  /** Returns a message for each link whose file or heading does not exist. */
  brokenLinks() {
    const anchorsOf = (address) => {
      const headings =
        this.textOf(address)
          .replace(FENCE, '')
          .match(/^#+ .*/gm) ?? [];
      return headings.map((heading) => slugify(heading.replace(/^#+ /, '')));
    };
    return this.#links
      .filter(({ address, anchor }) => !address || (anchor && !anchorsOf(address).includes(anchor)))
      .map(({ from, link }) => `${relative(ROOT, from)} links to ${link}, which does not exist`);
  }

  /** Adds the target of a link, and returns the link for the site. */
  #follow(from, link) {
    const [file, anchor] = link.split('#');
    const path = file === '' ? from : resolve(dirname(from), file);
    const address = existsSync(path) ? this.add(path) : undefined;
    this.#links.push({ from, link, address, anchor });
    return anchor ? `${address}#${anchor}` : address;
  }
}
