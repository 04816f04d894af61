// Builds the site from the pages and the docstrings. Fails if a link is broken.
//
//   node scripts/docs/site.mjs [DIRECTORY [CONTENTS]]    default: site, docs/README.md
//
// The page CONTENTS is the home page. Its headings and links give the order of the navigation.
import { cpSync, readdirSync, readFileSync } from 'node:fs';
import { basename, dirname, join, posix, relative, resolve } from 'node:path';
import process from 'node:process';

import {
  Comment,
  CommentTag,
  DocumentReflection,
  IndexEvent,
  MinimalSourceFile,
  PageEvent,
} from 'typedoc';

import { completePage } from './generated.mjs';
import { convert, exitOnWarning, ROOT, SECTIONS } from './reference.mjs';

const out = resolve(process.argv[2] ?? join(ROOT, 'site'));
const CONTENTS = resolve(process.argv[3] ?? join(ROOT, 'docs/README.md'));
/** The site has a page for each export instead of this one. */
const API = join(ROOT, 'docs/api.md');

const chapters = readFileSync(CONTENTS, 'utf8').split('\n## ').slice(1);
const firstLineOf = (text) => text.split('\n', 1)[0];

function addPages({ converter, logger, project }) {
  const { files } = project;
  const api = project.getChildByName(['API reference']);
  api.comment = new Comment(
    [],
    [new CommentTag('@category', [{ kind: 'text', text: 'Reference' }])],
  );
  files.registerReflectionPath(API, api);

  const parse = (path, text = completePage(path)) => {
    // TypeDoc checks an anchor only if the link also names its page.
    const linked = text.replaceAll('](#', `](${basename(path)}#`);
    const { content } = converter.parseRawComment(new MinimalSourceFile(linked, path), files);
    for (const link of content.filter(({ kind }) => kind === 'relative-link')) {
      if (link.target === undefined) {
        logger.error(`${relative(ROOT, path)} links to ${link.text}, which does not exist`);
      }
      // In the anchor of a heading TypeDoc joins hyphens, which GitHub keeps.
      link.targetAnchor &&= link.targetAnchor.replace(/--+/, '-');
    }
    return content;
  };
  const pages = new Map([
    [CONTENTS, project],
    [API, api],
  ]);
  const add = (path, parent, frontmatter) => {
    if (pages.has(path) || !path.endsWith('.md')) return;
    const title = firstLineOf(readFileSync(path, 'utf8')).replace(/^# |`/g, '');
    const page = new DocumentReflection(title, parent, parse(path), frontmatter);
    // A search prefers short pages, so the decisions would come before the tasks.
    if (parent !== project) page.relevanceBoost = 0.3;
    // It also prefers names, so the types of the API would come before the guides.
    else if (frontmatter.category !== 'Internals' && title !== 'Changelog')
      page.relevanceBoost = 12;
    pages.set(path, page);
    project.registerReflection(page, undefined, path);
    parent.addChild(page);
  };

  for (const chapter of chapters) {
    for (const { kind, target } of parse(CONTENTS, chapter)) {
      if (kind === 'relative-link' && target)
        add(files.resolvePath(target), project, { category: firstLineOf(chapter) });
    }
  }
  // Other pages go below the README of their folder, as decisions do, or into the last chapter.
  for (const name of readdirSync(dirname(CONTENTS), { recursive: true }).toSorted()) {
    const path = join(dirname(CONTENTS), name);
    const parent = pages.get(join(dirname(path), 'README.md')) ?? project;
    add(path, parent, parent === project ? { category: firstLineOf(chapters.at(-1)) } : {});
  }
  project.readme = parse(CONTENTS);
}

/** Makes a word in a heading count more in the search than one in the text. */
function indexHeadings({ searchResults, searchFields, searchFieldWeights }) {
  searchFieldWeights.headings = 5;
  searchResults.forEach(({ content }, at) => {
    const text = Comment.combineDisplayParts(content);
    searchFields[at].headings = text.match(/^##+ .*/gm)?.join(' ');
  });
}

/** Turns code in headings into text, because TypeDoc would leave it out of their anchors. */
function plainHeadings({ tokens }) {
  for (const inline of tokens.filter((_, at) => tokens[at - 1]?.type === 'heading_open')) {
    for (const child of inline.children) if (child.type === 'code_inline') child.type = 'text';
  }
}

const DIAGRAM = '<pre class="mermaid">';
/** The browser draws the diagrams with these scripts, which are copied into the site. */
const DIAGRAM_SCRIPTS = ['node_modules/@mermaid-js/tiny/dist/mermaid.tiny.js', 'diagrams.js'];

function extendMarkdown({ core, renderer: { rules }, utils }) {
  core.ruler.push('plain-headings', plainHeadings);
  const { fence } = rules;
  rules.fence = (tokens, at, ...rest) =>
    tokens[at].info === 'mermaid'
      ? `${DIAGRAM}${utils.escapeHtml(tokens[at].content)}</pre>`
      : fence(tokens, at, ...rest);
}

/** Only pages with a diagram load Mermaid, because it has 2.5 MB. */
function addDiagramScripts(page) {
  if (!page.contents.includes(DIAGRAM)) return;
  const assets = posix.relative(posix.dirname(page.url), 'assets');
  const tags = DIAGRAM_SCRIPTS.map(
    (path) => `<script defer src="${assets}/${basename(path)}"></script>`,
  );
  page.contents = page.contents.replace('</head>', `${tags.join('')}</head>`);
}

const options = {
  out,
  name: 'kvs',
  readme: CONTENTS,
  alwaysCreateEntryPointModule: true,
  categoryOrder: [...chapters.map(firstLineOf), ...Object.keys(SECTIONS)],
  navigation: { includeCategories: true, includeFolders: false },
  headings: { readme: false, document: false },
  searchInComments: true,
  searchInDocuments: true,
  highlightLanguages: ['bash', 'console', 'go', 'js', 'json', 'python', 'ts', 'yaml'],
  customCss: join(import.meta.dirname, 'site.css'),
  customJs: join(import.meta.dirname, 'search.js'),
  markdownItLoader: extendMarkdown,
  // TypeDoc would refuse links to folders. `addPages` checks the paths instead.
  validation: { invalidPath: false },
};
const { app, project } = await convert(options, addPages);
app.renderer.on(IndexEvent.PREPARE_INDEX, indexHeadings);
app.renderer.on(PageEvent.END, addDiagramScripts);
await app.generateOutputs(project);
for (const path of DIAGRAM_SCRIPTS) {
  cpSync(join(import.meta.dirname, path), join(out, 'assets', basename(path)));
}
// TypeDoc copies the linked files, but no folders.
for (const [name, path] of project.files.getNameToAbsoluteMap()) {
  cpSync(path, join(out, 'media', name), { recursive: true, dereference: true });
}
exitOnWarning(app);
process.stdout.write(`${join(out, 'index.html')}\n`);
