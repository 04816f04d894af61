// Joins the declaration files that tsc has written into one for each entry of a package. It has only
// the declarations that the entry's exports need, without private and `@internal` members.
//
// It relies on the layout that tsc gives these files: each statement and its comment begin in the
// first column, and the members of a class in the fifth.
import { readFileSync } from 'node:fs';
import { dirname, resolve } from 'node:path';

const COMMENT = String.raw`/\*\*(?:(?!\*/)[^])*\*/\n`;
const KEYWORD = '(?:import|export|declare|interface|type) ';
const STATEMENT = new RegExp(
  String.raw`^(${COMMENT})?(${KEYWORD}[^]*?\n)(?=(?:${COMMENT})*${KEYWORD}|(?![^]))`,
  'gm',
);
/** A comment, a first line, and the lines that are indented further or close a bracket. */
const MEMBER = new RegExp(
  String.raw`^( {4}${COMMENT})?( {4}[\w#[].*\n(?: {4}[ }\])>].*\n)*)`,
  'gm',
);
const LIST = /^(import|export) (?:type )?(?:(\w+),? )?(?:\{([^}]*)\})?(?: ?from ['"](.+)['"])?;/;
const STAR = /^export (type )?\* from ['"](\..+)['"];/;
const DECLARATION =
  /^(export (?:default )?)?(?:declare )?(?:abstract )?(?:class|interface|type|const|function|enum|namespace) ([\w$]+)/;
/** Comments and strings, which stay as they are; `import("…").Name`; a name that is no member. */
const TOKEN =
  /\/\*[^]*?\*\/|import\(["'](.+?)["']\)\.([\w$]+)|'[^'\n]*'|"[^"\n]*"|(?<![\w$]|[^.]\.)([A-Za-z_$][\w$]*)(?![\w$]|\??:|\??\()/g;

function withoutHiddenMembers(code) {
  return code.replace(MEMBER, (whole, comment = '', member) => {
    if (!comment.includes('@internal') && !/^ {4}(?:private |protected |#)/.test(member))
      return whole;
    // A class without one could be constructed without arguments.
    return /^ {4}(?:\w+ )?constructor\(/.test(member) ? '    protected constructor();\n' : '';
  });
}

/** Reads a file. A link leads from a name to `{ from, name }`; `from` is a path or a package. */
function parse(path) {
  const file = { path, declared: new Map(), imported: new Map(), exported: new Map() };
  for (const [, comment = '', code] of readFileSync(path, 'utf8').matchAll(STATEMENT)) {
    const [, isExported, declared] = DECLARATION.exec(code) ?? [];
    const [, kind, main, list = '', from] = LIST.exec(code) ?? [];
    if (declared !== undefined) {
      const bare = code.replace(
        /^export (?:default )?(?=(class|function|abstract)?)/,
        (_, needs) => (needs === undefined ? '' : 'declare '),
      );
      const all = file.declared.get(declared) ?? [];
      file.declared.set(declared, [...all, comment + withoutHiddenMembers(bare)]);
      const as = isExported?.includes('default') ? 'default' : declared;
      if (isExported && !comment.includes('@internal')) file.exported.set(as, { name: declared });
    } else if (STAR.test(code)) {
      const [, type, source] = STAR.exec(code);
      const other = located(source, path);
      for (const name of parse(other).exported.keys()) {
        if (file.exported.has(name)) continue;
        file.exported.set(name, { from: other, name, isType: type !== undefined });
      }
    } else if (/^export default [\w$]+;/.test(code)) {
      file.exported.set('default', { name: code.match(/[\w$]+(?=;)/)[0] });
    } else if (kind !== undefined) {
      const names = [...list.split(','), main === undefined ? '' : `default as ${main}`];
      for (const one of names.map((text) => text.trim()).filter((text) => text !== '')) {
        const [name, as = name] = one.replace(/^type /, '').split(' as ');
        const isType = one.startsWith('type ') || code.startsWith('export type');
        const link = { from: from && located(from, path), name, isType };
        (kind === 'import' ? file.imported : file.exported).set(as, link);
      }
    } else if (!code.startsWith('import ')) {
      throw new Error(`${path}: this statement cannot be packed: ${code}`);
    }
  }
  return file;
}

function located(from, importer) {
  return from.startsWith('.') ? resolve(dirname(importer), from.replace(/\.js$/, '.d.ts')) : from;
}

/**
 * Returns the declarations of the file `entry`. What `library.entry` exports is not repeated, but
 * imported from `library.from`.
 */
export function declarationsOf(entry, library) {
  const files = new Map();
  const fileAt = (path) => files.get(path) ?? files.set(path, parse(path)).get(path);
  /** Follows a name to its declaration or its package. Returns null for a global name. */
  const origin = (file, name) => {
    if (file.declared.has(name)) return { from: file.path, name };
    return file.imported.has(name) ? follow(file, file.imported.get(name)) : null;
  };
  const follow = (file, { from, name }) => {
    if (from === undefined) return origin(file, name);
    if (!from.endsWith('.d.ts')) return { from, name };
    const other = fileAt(from);
    return follow(other, other.exported.get(name) ?? { name });
  };
  const elsewhere = new Map();
  for (const [name, link] of library === undefined ? [] : fileAt(library.entry).exported) {
    elsewhere.set(keyOf(follow(fileAt(library.entry), link)), { from: library.from, name });
  }

  /** Names in the result, by origin. */
  const names = new Map();
  const imports = [];
  const statements = [];
  const include = (found, wanted) => {
    const { from, name } = elsewhere.get(keyOf(found)) ?? found;
    if (names.has(keyOf(found))) return names.get(keyOf(found));
    const taken = new Set(['default', ...names.values()]);
    let unique = taken.has(name) ? wanted : name;
    while (taken.has(unique)) unique += '_';
    names.set(keyOf(found), unique);
    if (!from.endsWith('.d.ts')) {
      imports.push(`import { ${aliased(name, unique)} } from '${from}';\n`);
      return unique;
    }
    const file = fileAt(from);
    const rename = (token, path, member, word) => {
      if (path === undefined && word === undefined) return token;
      const link = path && { from: located(path, from), name: member };
      const target = link ? follow(file, link) : origin(file, word);
      return target === null ? token : include(target, member ?? word);
    };
    for (const code of file.declared.get(name)) {
      const renamed = code.replace(TOKEN, rename);
      statements.push(
        renamed
          .replace(`declare function ${name}(`, `declare function ${unique}(`)
          .replace(`declare const ${name}:`, `declare const ${unique}:`),
      );
    }
    return unique;
  };
  const exports = Array.from(fileAt(entry).exported, ([as, link]) => {
    const own = include(follow(fileAt(entry), link), as);
    return `    ${link.isType ? 'type ' : ''}${aliased(own, as)},\n`;
  });
  const head = '/// <reference types="node" />\n';
  return [head, ...imports, ...statements, 'export {\n', ...exports, '};\n'].join('');
}

function keyOf({ from, name }) {
  return `${from} ${name}`;
}

function aliased(name, as) {
  return name === as ? name : `${name} as ${as}`;
}
