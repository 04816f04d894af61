// Reads the public declarations and their docstrings with TypeDoc. It needs no build.
import { appendFileSync, existsSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { basename, join } from 'node:path';
import process from 'node:process';
import { fileURLToPath } from 'node:url';

import { Application, Comment, CommentTag, Converter, ReflectionKind } from 'typedoc';

/** The sections of the reference, with their files in src. */
const SECTIONS = {
  Connecting: ['client/connect.ts', 'client/api/client.ts', 'client/api/calls.ts'],
  'Reading and writing': ['client/api/namespace.ts'],
  'Entries, scans and watches': ['client/api/entries.ts'],
  Locks: ['client/api/locks.ts'],
  'Ordered namespaces': ['client/api/ordered.ts'],
  'Causal namespaces': ['client/api/causal.ts'],
  Errors: ['client/api/errors.ts', 'runtime/error-code.ts', 'core/common/refusal-codes.ts'],
  Administration: ['client/api/admin.ts'],
  '@kvsdb/server': ['embedded/open.ts'],
  '@kvsdb/server/testing': ['embedded/test-cluster.ts'],
};
/** These interfaces come first in their sections, after the functions. */
const MAIN = /^(?:KvsClient|KvsError|Admin|Lock|(?:Ordered|Causal)?Namespace)$/;

const { ConstructorSignature, Interface, SomeMember } = ReflectionKind;
const rankOf = (one) => (one.signatures ? 0 : one.kindOf(Interface) && MAIN.test(one.name) ? 1 : 2);

/** Reports an export, or a member or overload of one, that has no docstring. */
function checkDocstrings(one, logger) {
  for (const part of one.signatures ?? [one]) {
    if (!part.hasComment()) logger.error(`${one.getFriendlyFullName()} has no docstring`);
  }
  if (one.kindOf(Interface)) one.children?.forEach((member) => checkDocstrings(member, logger));
}

/** Moves the docstrings of error codes into a table, and reports a code that has none. */
function tabulateCodes({ type, comment }, logger) {
  const rows = type.types.map(({ value }, at) => {
    const meaning = Comment.combineDisplayParts(type.elementSummaries[at]);
    if (meaning === '') logger.error(`${value} has no docstring`);
    return `| \`${value}\` | ${meaning.replaceAll('\n', ' ')} |\n`;
  });
  comment?.summary.push({
    kind: 'text',
    text: `\n\n| Code | Meaning |\n|---|---|\n${rows.join('')}`,
  });
  delete type.elementSummaries;
}

/** Puts each export into its section, and lists a member only where it is declared. */
function arrange({ project, logger }) {
  for (const member of project.getReflectionsByKind(SomeMember)) {
    if (member.inheritedFrom) project.removeReflection(member);
  }
  // This would repeat the docstring of the constant `KvsError`.
  for (const signature of project.getReflectionsByKind(ConstructorSignature)) {
    delete signature.comment;
  }
  const { children, childrenIncludingDocuments } = project;
  childrenIncludingDocuments.sort((a, b) => rankOf(a) - rankOf(b));
  for (const one of children) {
    checkDocstrings(one, logger);
    if (one.type?.elementSummaries && one.name.endsWith('ErrorCode')) tabulateCodes(one, logger);
    const file = project.getSymbolIdFromReflection(one).packagePath.replace('src/', '');
    const text = Object.keys(SECTIONS).find((title) => SECTIONS[title].includes(file));
    if (text === undefined) logger.error(`${file} has no section in scripts/docs/reference.mjs`);
    const { comment } = one.signatures?.[0] ?? one;
    comment?.blockTags.push(new CommentTag('@category', [{ kind: 'text', text: text ?? file }]));
  }
}

/** Returns TypeDoc with these further options, and the project that it has read. */
export async function convert(options = {}) {
  const app = await Application.bootstrapWithPlugins({
    entryPoints: [join(import.meta.dirname, 'entry.ts')],
    tsconfig: join(import.meta.dirname, 'tsconfig.json'),
    readme: 'none',
    // `make check` checks the types with the project's own compiler.
    skipErrorChecking: true,
    disableSources: true,
    sort: [],
    categoryOrder: Object.keys(SECTIONS),
    logLevel: 'Warn',
    ...options,
  });
  app.converter.on(Converter.EVENT_RESOLVE_BEGIN, arrange);
  const project = await app.convert();
  app.validate(project);
  return { app, project };
}

/** Exits with 1 if TypeDoc has printed a warning or an error. */
export function exitOnWarning({ logger }) {
  if (logger.hasErrors() || logger.hasWarnings()) process.exit(1);
}

/** These headings repeat in every member. As headings, each would be a result of the search. */
const LABELS = /^#+ (Call Signature|Example|Extend(?:s|ed by)|(?:Type )?Parameters|Returns)$/gm;

const pageOf = (name) => name.replace(/(?<=[a-z])[A-Z]/g, '-$&').toLowerCase();

/** Writes a page in Markdown for each export to a folder. Returns their list, by section. */
export async function writeReference(folder) {
  const out = join(folder, 'by-kind');
  const { app, project } = await convert({
    plugin: [fileURLToPath(import.meta.resolve('typedoc-plugin-markdown'))],
    out,
    hidePageHeader: true,
    hideBreadcrumbs: true,
    useCodeBlocks: true,
    expandParameters: true,
    parametersFormat: 'table',
    useHTMLEncodedBrackets: true,
    pageTitleTemplates: { member: '{name}' },
  });
  await app.generateOutputs(project);
  exitOnWarning(app);
  // The plugin has a folder for each kind of declaration, which would lengthen the addresses.
  const read = (path) =>
    readFileSync(join(out, path), 'utf8')
      .replace(/\]\((?:[\w.-]+\/)*(\w+)\.md/g, (_, name) => `](/api/${pageOf(name)}`)
      .replace(/^(# \w+)&lt;.*/, '$1')
      .replace(LABELS, '**$1**')
      .replace(/^\*\*\*$/gm, '');
  for (const path of readdirSync(out, { recursive: true }).toSorted()) {
    if (!/\/.*\.md$/.test(path)) continue;
    const page = join(folder, `${pageOf(basename(path, '.md'))}.md`);
    // Exports such as `testCluster` and `TestCluster` share a page.
    appendFileSync(page, existsSync(page) ? `\n#${read(path)}` : read(path));
  }
  const list = read('README.md').replace(/^# .*/, '');
  rmSync(out, { recursive: true });
  return [...new Set(list.split('\n'))].join('\n');
}
