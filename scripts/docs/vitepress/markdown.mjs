// Makes VitePress read the Markdown of the pages as GitHub does.

/** Returns GitHub's anchor for a heading. */
export const slugify = (title) =>
  title
    .toLowerCase()
    .replace(/[^\w -]/g, '')
    .replaceAll(' ', '-');

const PICTURE = /<picture>\s*<source .*srcset="(.*?)">\s*<img alt="(.*?)" src="(.*?)"[^]*picture>/;

function config({ renderer: { rules } }) {
  const { fence, code_inline: code, html_block: html } = rules;
  rules.fence = (tokens, at, ...rest) =>
    tokens[at].info === 'mermaid'
      ? `<MermaidDiagram source="${encodeURIComponent(tokens[at].content)}" />`
      : fence(tokens, at, ...rest);
  // Vue would evaluate `{{ … }}`, and a path or a metric that cannot wrap would squeeze its table.
  rules.code_inline = (...args) =>
    code(...args)
      .replace('<code', '<code v-pre')
      .replace(/\b\/\b|(?<=[a-z])_\B/g, '$&<wbr>')
      .replace(/(?<=[> ])--?[a-z]+/g, '<span class="option">$&</span>');
  // A picture follows the theme of the system, and would ignore the switch of the site.
  rules.html_block = (...args) =>
    html(...args).replace(
      PICTURE,
      '<img class="chart when-light" alt="$2" src="$3">' +
        '<img class="chart when-dark" alt="$2" src="$1">',
    );
}

// The comments of the default dark theme have too little contrast.
const theme = { light: 'github-light', dark: 'github-dark-default' };

// `attrs` would read a hash tag such as {ann} as an attribute.
export const markdown = { anchor: { slugify }, attrs: { disable: true }, theme, config };
