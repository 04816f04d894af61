// Writes docs/api.md from the public declarations and their docstrings. Fails if one has none.
// It relies on the layout that Prettier gives the sources, and needs no build.
//
//   node scripts/api.mjs            write the page
//   node scripts/api.mjs --check    fail if the page is out of date
import { readFileSync, writeFileSync } from 'node:fs';
import { join, posix } from 'node:path';
import process from 'node:process';
import { fileURLToPath } from 'node:url';

const ROOT = fileURLToPath(new URL('..', import.meta.url));
const PAGE = 'docs/api.md';
const ENTRIES = ['client/index.ts', 'embedded/index.ts', 'embedded/testing.ts'];

/** The sections of the page, with their files in src. */
const SECTIONS = [
  ['Connecting', 'client/connect.ts', 'client/api/client.ts', 'client/api/calls.ts'],
  ['Reading and writing', 'client/api/namespace.ts'],
  ['Entries, scans and watches', 'client/api/entries.ts'],
  ['Locks', 'client/api/locks.ts'],
  ['Ordered namespaces', 'client/api/ordered.ts'],
  ['Causal namespaces', 'client/api/causal.ts'],
  ['Errors', 'client/api/errors.ts', 'runtime/error-code.ts'],
  ['Administration', 'client/api/admin.ts'],
  ['@kvsdb/server', 'embedded/open.ts'],
  ['@kvsdb/server/testing', 'embedded/test-cluster.ts'],
];
/** These come first in their sections. */
const MAIN =
  /^(?:connect|open|testCluster|KvsClient|KvsError|Admin|Lock|(?:Ordered|Causal)?Namespace)$/;

const HEAD = `# API reference

This page lists all exports of \`@kvsdb/client\` and, in the last two sections, of \`@kvsdb/server\`. [The guide](nodejs.md) explains them by task. A \`?\` marks an optional field.

\`node scripts/api.mjs\` writes this page from the docstrings.`;

const read = (path) => readFileSync(join(ROOT, path), 'utf8');
const problems = [];

/** Returns the statements or members that begin in the first column, each with its docstring. */
function itemsOf(text) {
  const item = /^(?:\/\*\*((?:(?!\*\/)[^])*)\*\/\n)?([\w|[].*(?:\n+[ )}\]{>].*)*)/gm;
  return Array.from(text.matchAll(item), ([, doc = '', source]) => ({
    doc: doc.replace(/^ \* ?/gm, '').trim(),
    source,
  }));
}

function membersOf(body) {
  return itemsOf(body.replace(/^ {2}/gm, '')).map(({ doc, source }) => {
    const [, name, type] = /^(?:readonly |\| ')?([\w.[\]]+\??)(?:: ([^]*);)?/.exec(source);
    return { name, type, doc, source };
  });
}

/** Returns a declaration with its `members` if it is an interface, or its `codes` if it has some. */
function declarationOf(kind, name, doc, source) {
  if (kind === 'interface') {
    const [, head, body] = /^([^]*?)\s\{(?:\n([^]*)\n)?\}$/.exec(source);
    return { kind, name, doc, source: head, members: membersOf(body ?? '') };
  }
  if (name.endsWith('ErrorCode') && source.includes('\n')) {
    return { kind, name, doc, codes: membersOf(source.slice(source.indexOf('\n'))) };
  }
  if (kind === 'function') return { kind, name, doc, source: source.replace(/ \{\n[^]*/, ';') };
  return { kind, name, doc, source: kind === 'const' ? `const ${name};` : source };
}

/** File → the names that the entries export from it; `*`: all. */
const exported = new Map();
for (const entry of ENTRIES) {
  for (const [, names, from] of read(`src/${entry}`).matchAll(
    /^export ([^;]+) from '(.+)\.js'/gm,
  )) {
    const file = posix.join(posix.dirname(entry), `${from}.ts`);
    exported.set(file, [...(exported.get(file) ?? []), ...names.match(/\w+|\*/g)]);
    if (!SECTIONS.flat().includes(file)) problems.push(`${file} has no section in scripts/api.mjs`);
  }
}

function declarationsIn(file) {
  const names = exported.get(file);
  const all = itemsOf(read(`src/${file}`)).flatMap(({ doc, source }) => {
    const [, kind, name] = /^export (?:async )?(\w+) (\w+)/.exec(source) ?? [];
    if (name === undefined || !(names.includes('*') || names.includes(name))) return [];
    return [declarationOf(kind, name, doc, source.replace(/^export (?:async )?/, ''))];
  });
  // The implementation of overloads is not public.
  return all.filter(
    ({ kind, name }, at) =>
      !(kind === 'function' && all[at - 1]?.name === name && all[at + 1]?.name !== name),
  );
}

/** Returns a map from each name to its items. Overloads share a name. */
function byName(items) {
  const groups = new Map();
  for (const item of items) groups.set(item.name, [...(groups.get(item.name) ?? []), item]);
  return groups;
}

const sections = SECTIONS.map(([title, ...files]) => {
  const all = files.flatMap(declarationsIn);
  return [title, byName(all.toSorted((a, b) => MAIN.test(b.name) - MAIN.test(a.name)))];
});

/** Name of a declaration or method → the anchor of its heading, by the rules of GitHub. */
const anchors = new Map();
const slugs = [];
for (const [title, groups] of sections) {
  const names = [...groups].flatMap(([name, [{ members = [] }]]) => [
    name,
    ...members.filter(({ type }) => type === undefined).map((one) => `${name}.${one.name}`),
  ]);
  for (const name of new Set([title, ...names])) {
    const slug = name
      .toLowerCase()
      .replace(/[^\w -]/g, '')
      .replaceAll(' ', '-');
    const earlier = slugs.filter((other) => other === slug).length;
    anchors.set(name, earlier === 0 ? `#${slug}` : `#${slug}-${earlier}`);
    slugs.push(slug);
  }
}

const link = (name, text = name) => `[\`${text}\`](${anchors.get(name)})`;
const fenced = (source) => `\`\`\`ts\n${source}\n\`\`\``;
const withoutDocs = (source) => source.replace(/\/\*\*[^]*?\*\//g, '');
const typesIn = (source, own) =>
  [...new Set(withoutDocs(source).match(/\b[A-Z]\w+/g))].filter(
    (name) => name !== own && anchors.has(name),
  );

/** Returns a docstring as Markdown. `path` names its declaration in a complaint. */
function prose(doc, path) {
  if (doc === '') problems.push(`${path} has no docstring`);
  const [text, ...examples] = doc.split(/\s*@example\n/);
  const linked = text
    .replace(/(?<!\n)\n(?!\n)/g, ' ')
    .replace(/`([A-Z][\w.]+)`/g, (whole, name) => (anchors.has(name) ? link(name) : whole));
  return [linked, ...examples.map(fenced)].join('\n\n');
}

const cell = (text) => text.replaceAll('|', '\\|').replace(/\s+/g, ' ');

function table(rows) {
  const [head, ...body] = rows.map((row) => `| ${row.map(cell).join(' | ')} |`);
  return [head, `${'|---'.repeat(rows[0].length)}|`, ...body].join('\n');
}

function fieldRow({ name, type, doc }, owner) {
  const short = withoutDocs(type).replace(/readonly |(?<=.) \| undefined$/g, '');
  const [first] = typesIn(short, owner);
  const shown = first === undefined ? `\`${short}\`` : link(first, short);
  return [`\`${name}\``, shown, prose(doc, `${owner}.${name}`)];
}

/** Returns the blocks for all declarations of one name. */
function blocksOf(level, path, items) {
  const sources = items.map(({ source = '' }) => source).join(' ');
  const types = typesIn(sources, path.split('.')[0]).map((name) => link(name));
  const { members = [], codes = [] } = items[0];
  const fields = members.filter(({ type }) => type !== undefined).map((one) => fieldRow(one, path));
  const meanings = codes.map(({ name, doc }) => [`\`${name}\``, prose(doc, `${path}.${name}`)]);
  const methods = byName(members.filter(({ type }) => type === undefined));
  return [
    `${level} ${path}`,
    ...items.flatMap(({ source = '', doc }) => [
      // A bare name adds nothing to the heading.
      !/^(?:\w+ \w+;?)?$/.test(source) && fenced(source),
      prose(doc, path),
    ]),
    types.length > 0 && `See ${types.join(', ')}.`,
    fields.length > 0 && table([['field', 'type', 'meaning'], ...fields]),
    meanings.length > 0 && table([['code', 'meaning'], ...meanings]),
    ...[...methods].flatMap(([name, overloads]) => blocksOf('####', `${path}.${name}`, overloads)),
  ].filter(Boolean);
}

const contents = sections.map(([title, groups]) => {
  const names = [...groups.keys()].filter((name) => MAIN.test(name)).map((name) => link(name));
  return `- [${title}](${anchors.get(title)})${names.length > 0 ? `: ${names.join(', ')}` : ''}`;
});
const blocks = sections.flatMap(([title, groups]) => [
  `## ${title}`,
  ...[...groups].flatMap(([name, items]) => blocksOf('###', name, items)),
]);
const page = `${[HEAD, contents.join('\n'), ...blocks].join('\n\n')}\n`;

if (!process.argv.includes('--check')) writeFileSync(join(ROOT, PAGE), page);
else if (read(PAGE) !== page) problems.push(`${PAGE} is out of date: run node scripts/api.mjs`);
for (const problem of problems) process.stderr.write(`${problem}\n`);
process.exitCode = problems.length === 0 ? 0 : 1;
