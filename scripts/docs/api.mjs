// Writes docs/api.md from the public declarations and their docstrings. Fails if one has none.
//
//   node scripts/docs/api.mjs            write the page
//   node scripts/docs/api.mjs --check    fail if the page is out of date
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';

import { Comment } from 'typedoc';
import { load } from 'typedoc-plugin-markdown';

import { convert, exitOnWarning, ROOT, SECTIONS } from './reference.mjs';

const PAGE = join(ROOT, 'docs/api.md');
const out = join(ROOT, '.cache/api');

const contents = Object.keys(SECTIONS).map((title) => {
  const anchor = title.toLowerCase().replace(/[@/,]/g, '').replaceAll(' ', '-');
  return `- [${title}](#${anchor})`;
});
const HEAD = `This page lists all exports of \`@kvsdb/client\` and, in the last two sections, of
\`@kvsdb/server\`. [The guide](nodejs.md) explains them by task. A \`?\` marks an optional field.

\`make fix\` writes this page from the docstrings.

${contents.join('\n')}`;

const options = {
  plugin: [load],
  out,
  name: 'API reference',
  readme: 'none',
  router: 'module',
  hidePageHeader: true,
  // The anchors of headings are ambiguous: there is a type `Lock`, and a method `lock`.
  useHTMLAnchors: true,
  anchorPrefix: 'api-',
  useCodeBlocks: true,
  expandObjects: true,
  expandParameters: true,
  parametersFormat: 'table',
  interfacePropertiesFormat: 'table',
  typeAliasPropertiesFormat: 'table',
  typeDeclarationFormat: 'table',
  tableColumnSettings: { hideModifiers: true, hideOverrides: true, hideInherited: true },
};
const { app, project } = await convert(options, (context) => {
  context.project.comment = new Comment([{ kind: 'text', text: HEAD }]);
});
await app.generateOutputs(project);
exitOnWarning(app);

const page = readFileSync(join(out, 'README.md'), 'utf8');
if (!process.argv.includes('--check')) writeFileSync(PAGE, page);
else if (readFileSync(PAGE, 'utf8') !== page)
  app.logger.error('docs/api.md is out of date: run make fix');
exitOnWarning(app);
