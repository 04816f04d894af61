// The house rules, as a test. Each test gathers what breaks its rule and expects to find nothing.
import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync, readdirSync } from 'node:fs';
import { dirname, join, normalize, relative, sep } from 'node:path';
import { fileURLToPath } from 'node:url';

import { describe, expect, test } from '@jest/globals';

import { codeOnly, importsOf } from './support/source.js';

const root = fileURLToPath(new URL('..', import.meta.url));

/**
 * For each folder (room) of `src` or `src/tools`, the folders that it may import from. `sim` may
 * also import any file named port.ts.
 */
const mayImport: Record<string, readonly string[]> = {
  core: [],
  runtime: ['core'],
  wire: ['core'],
  storage: ['wire', 'core'],
  viewstore: ['transport', 'storage', 'wire', 'runtime', 'core'],
  transport: ['wire', 'runtime', 'core'],
  client: ['transport', 'wire', 'runtime', 'core'],
  console: ['client', 'transport', 'wire', 'runtime', 'core'],
  leader: ['console', 'transport', 'viewstore', 'wire', 'runtime', 'core'],
  server: ['client', 'transport', 'storage', 'wire', 'runtime', 'core'],
  embedded: ['client', 'leader', 'server', 'transport', 'storage', 'wire', 'runtime', 'core'],
  harness: ['embedded', 'client', 'transport', 'wire', 'runtime', 'core'],
  cli: [
    'embedded',
    'client',
    'leader',
    'server',
    'transport',
    'storage',
    'viewstore',
    'wire',
    'runtime',
    'core',
  ],
  demo: ['harness', 'cli', 'client', 'transport', 'wire', 'runtime', 'core'],
  checkers: ['wire', 'core'],
  sim: ['checkers', 'client', 'transport', 'wire', 'runtime', 'core'],
  bench: ['chaos', 'harness', 'cli', 'client', 'storage', 'transport', 'wire', 'runtime', 'core'],
  chaos: [
    'checkers',
    'harness',
    'cli',
    'embedded',
    'client',
    'leader',
    'server',
    'transport',
    'storage',
    'wire',
    'runtime',
    'core',
  ],
};

/** For each folder of `src/core`, lowest layer first, the other folders that it may import from. */
const mayImportInCore: Record<string, readonly string[]> = {
  common: [],
  view: ['common'],
  placement: ['common', 'view'],
  protocol: ['common', 'view'],
  reports: ['common', 'view'],
  records: ['common', 'view', 'protocol'],
  watches: ['common', 'protocol', 'records'],
  'view-leader': ['common', 'view', 'placement', 'protocol', 'reports'],
  election: ['common', 'view', 'protocol', 'view-leader'],
  replication: ['common', 'view', 'protocol', 'records'],
  ordered: ['common', 'view', 'protocol', 'records', 'watches', 'replication'],
  transactions: ['common', 'view', 'protocol', 'replication'],
  hashed: ['common', 'view', 'protocol', 'records', 'watches', 'replication', 'transactions'],
  operations: [
    'common',
    'view',
    'protocol',
    'records',
    'watches',
    'replication',
    'transactions',
    'hashed',
    'ordered',
  ],
  causal: ['common', 'view', 'protocol', 'records'],
  integrity: [
    'common',
    'view',
    'protocol',
    'records',
    'replication',
    'ordered',
    'operations',
    'causal',
  ],
  server: [
    'common',
    'view',
    'protocol',
    'records',
    'hashed',
    'ordered',
    'replication',
    'transactions',
    'operations',
    'causal',
    'integrity',
    'reports',
  ],
};

interface Source {
  /** Path relative to the repository's root, with forward slashes. */
  readonly path: string;
  readonly text: string;
  readonly code: string;
}

function filesBelow(folder: string): string[] {
  if (!existsSync(join(root, folder))) return [];
  return readdirSync(join(root, folder), { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => relative(root, join(entry.parentPath, entry.name)).split(sep).join('/'))
    .toSorted();
}

function read(path: string): string {
  return readFileSync(join(root, path), 'utf8');
}

function sourcesBelow(folder: string): Source[] {
  return filesBelow(folder)
    .filter((path) => /\.tsx?$/.test(path) && !path.startsWith('src/wire/gen/'))
    .map((path) => {
      const text = read(path);
      return { path, text, code: codeOnly(text) };
    });
}

/** `path:line: text` for each match in the sources' code. */
function matches(sources: readonly Source[], pattern: RegExp, pick: 'code' | 'text'): string[] {
  return sources.flatMap((source) =>
    source[pick].split('\n').flatMap((line, index) => {
      const match = pattern.exec(line);
      return match === null ? [] : [`${source.path}:${index + 1}: ${match[0].trim()}`];
    }),
  );
}

const src = sourcesBelow('src');
const tests = sourcesBelow('test');
const core = src.filter((source) => source.path.startsWith('src/core/'));

const withoutTypes = (text: string): string => text.replace(/^(?:im|ex)port type [^;]*;/gm, '');

function roomOf(path: string): string {
  return /^src\/(?:tools\/)?([^/]+)\//.exec(path)?.[1] ?? '';
}

/** Returns the source files that a file imports, as paths relative to the repository's root. */
function targetsOf(path: string, text: string): string[] {
  return importsOf(text)
    .filter((name) => name.startsWith('.'))
    .map((name) => join(dirname(path), name).split(sep).join('/').replace(/\.js$/, '.ts'));
}

describe('size', () => {
  test('no line in src is longer than 100 columns', () => {
    expect(matches(src, /^.{101,}$/u, 'text')).toEqual([]);
  });
});

describe('imports', () => {
  test('every source is in a known top-level folder', () => {
    const homeless = src.filter(({ path }) => mayImport[roomOf(path)] === undefined);
    expect(homeless.map(({ path }) => path)).toEqual([]);
  });

  test('point downwards only', () => {
    const upward = src.flatMap(({ path, text }) => {
      const room = roomOf(path);
      return importsOf(text)
        .filter((name) => name.startsWith('.'))
        .map((name) => join(dirname(path), name).split(sep).join('/'))
        .filter((target) => {
          const other = roomOf(target);
          if (other === room || mayImport[room]?.includes(other) === true) return false;
          return !(room === 'sim' && target.endsWith('/port.js'));
        })
        .map((target) => `${path} imports ${target}`);
    });
    expect(upward).toEqual([]);
  });

  test('a server uses the library only in its gateway and in the translation of etcd', () => {
    const others = src.filter(({ path }) => /^src\/server\/(?!gateway\/|etcd\/)/.test(path));
    expect(matches(others, /from '(?:\.\.\/)+client\/.*/, 'text')).toEqual([]);
  });

  test("a server knows etcd's messages only in the translation, which only its process uses", () => {
    const others = src.filter(({ path }) => /^src\/server\/(?!etcd\/|server-process)/.test(path));
    expect(matches(others, /from '.*\/etcd\/.*/, 'text')).toEqual([]);
  });

  test('the console is loaded at its first request, and never acts as the node', () => {
    const [own, others] = [true, false].map((isOwn) =>
      src.filter(({ path }) => (roomOf(path) === 'console') === isOwn),
    );
    expect(matches(others!, /from '[./]+\/console\/.*/, 'text')).toEqual([]);
    expect(matches(own!, /\bguard\.credentials|\bofNode\b/, 'code')).toEqual([]);
  });

  test('point downwards between the rooms of the core, too', () => {
    const roomIn = (path: string): string => /^src\/core\/([^/]+)\//.exec(path)?.[1] ?? '';
    const upward = core.flatMap(({ path, text }) => {
      const room = roomIn(path);
      const allowed = [room, ...(mayImportInCore[room] ?? [])];
      return targetsOf(path, text)
        .filter((target) => room === '' || !allowed.includes(roomIn(target)))
        .map((target) => `${path} imports ${target}`);
    });
    expect(upward).toEqual([]);
  });

  test('point downwards inside the view leader, too', () => {
    const order = ['failures', 'rebalance', 'commands', 'status'];
    const folderOf = (path: string) => /^src\/core\/view-leader\/([^/]+)\//.exec(path)?.[1];
    const divided = core.filter(({ path }) => folderOf(path) !== undefined);
    expect(new Set(divided.map(({ path }) => folderOf(path)))).toEqual(new Set(order));
    const rankOf = (path: string): number => order.indexOf(folderOf(path) ?? '');
    // Only `view-leader.ts` puts the folders together, so they must not import it either.
    const upward = divided.flatMap(({ path, text }) =>
      targetsOf(path, text)
        .filter((target) => rankOf(target) > rankOf(path) || target.endsWith('/view-leader.ts'))
        .map((target) => `${path} imports ${target}`),
    );
    expect(upward).toEqual([]);
  });

  test('make no circle, types included', () => {
    const targets = new Map(src.map(({ path, text }) => [path, targetsOf(path, text)]));
    // Repeatedly removes the files that import no remaining file. What remains has an import cycle.
    for (let before = -1; before !== targets.size;) {
      before = targets.size;
      for (const [path, some] of targets) {
        if (!some.some((target) => targets.has(target))) targets.delete(path);
      }
    }
    expect(Array.from(targets.keys())).toEqual([]);
  });

  test('only its channel imports grpc-js, so that most commands do not load it', () => {
    const others = src.filter(
      ({ path }) => !/^src\/(?:tools\/|transport\/grpc\/grpc-js-)/.test(path),
    );
    const importers = others.filter(({ text }) =>
      importsOf(text).some((name) => name.startsWith('@grpc/grpc-js')),
    );
    expect(importers.map(({ path }) => path)).toEqual([]);
  });

  test('only types come from classic-level, which would load its own binary', () => {
    const loading = [...src, ...tests].filter(({ text }) =>
      importsOf(withoutTypes(text)).some((name) => name.startsWith('classic-level')),
    );
    expect(loading.map(({ path }) => path)).toEqual([]);
  });

  test('property tests get fast-check with its fixed seed', () => {
    const direct = tests.filter(({ text }) => importsOf(text).includes('fast-check'));
    expect(direct.map(({ path }) => path)).toEqual(['test/support/properties.ts']);
  });

  test('property tests await their assertion, which otherwise could not fail them', () => {
    const users = tests.filter(({ text }) => importsOf(text).some((one) => /properties/.test(one)));
    expect(users).not.toEqual([]);
    expect(matches(users, /(?<!await (fc\.)?)\bassert\(/, 'code')).toEqual([]);
  });

  test('relative ones name the compiled file', () => {
    const odd = [...src, ...tests].flatMap(({ path, text }) =>
      importsOf(text)
        .filter((name) => name.startsWith('.') && !/\.(js|json)$/.test(name))
        .map((name) => `${path} imports ${name}`),
    );
    expect(odd).toEqual([]);
  });
});

/** Returns the exported class that fills more than two thirds of a source, if there is one. */
function mainClassOf({ code }: Source): string | undefined {
  const classes = Array.from(code.matchAll(/^export (?:abstract )?class (\w+)[^]*?^\}/gm));
  return classes.find(([whole]) => whole.length > (2 * code.length) / 3)?.[1];
}

describe('names', () => {
  const product = src.filter(({ path }) => !path.startsWith('src/tools/'));

  test('the main class of a file is named as the file, with or without its folder', () => {
    const misnamed = product.flatMap((source) => {
      const name = mainClassOf(source);
      const [folder, file] = source.path
        .replace(/-|\.ts$/g, '')
        .split('/')
        .slice(-2);
      const allowed = [file, `${folder}${file}`, `${file}${folder}`, `kvs${file}`];
      return name === undefined || allowed.includes(name.toLowerCase())
        ? []
        : [`${source.path}: ${name}`];
    });
    expect(misnamed).toEqual([]);
  });
});

describe('the core is pure', () => {
  test('it imports neither Node nor a package', () => {
    const outside = core.flatMap(({ path, text }) =>
      importsOf(text)
        .filter((name) => !name.startsWith('.'))
        .map((name) => `${path} imports ${name}`),
    );
    expect(outside).toEqual([]);
  });

  test('it knows no clock, timer, process, random number or promise', () => {
    const banned =
      /(?<![.\w])(?:Date|Promise|Buffer|performance|process(?=\s*\.)|async|await)\b|\bMath\.random\b|\bset(?:Timeout|Interval|Immediate)\b/;
    expect(matches(core, banned, 'code')).toEqual([]);
  });
});

describe('the client library', () => {
  /** The library, and all sources that it loads. */
  const loaded = new Set(src.filter(({ path }) => roomOf(path) === 'client'));
  for (const { path, text } of loaded) {
    const targets = targetsOf(path, withoutTypes(text));
    for (const source of src) if (targets.includes(source.path)) loaded.add(source);
  }
  const others = [...loaded].filter(({ path }) => path !== 'src/runtime/clock.ts');

  test('takes timers and the time from runtime/clock.ts, which fake timers do not affect', () => {
    const banned =
      /(?<![.\w])(?:(?:set|clear)(?:Timeout|Interval|Immediate)\(|queueMicrotask|performance\b|Date\.now|new Date\(\)|AbortSignal\.timeout)|\b(?:nextTick|hrtime)\b/;
    // Adapters may call `Date.now`, because they exchange timestamps with the application, and so
    // must use the same clock, even a fake one.
    const isAppTime = (found: string): boolean => /\/adapters\/.*: Date\.now$/.test(found);
    expect(matches(others, banned, 'code').filter((found) => !isAppTime(found))).toEqual([]);
    expect(matches(others, /from 'node:timers/, 'text')).toEqual([]);
  });

  test('loads no package', () => {
    const packages = others
      .filter(({ path }) => !path.startsWith('src/client/adapters/'))
      .flatMap(({ path, text }) =>
        importsOf(withoutTypes(text))
          .filter((name) => /^(?!node:)[@a-z]/.test(name))
          .map((name) => `${path} imports ${name}`),
      );
    expect(packages).toEqual([]);
  });

  test('does not depend on the place or the format of its files, so it can be bundled', () => {
    const banned = /\bimport\.meta\b|\b__(?:dir|file)name\b|(?<![.\w])(?:require|import)\(/;
    expect(matches([...loaded], banned, 'code')).toEqual([]);
  });

  test('recognises the built-in classes of another realm, such as that of Jest', () => {
    const banned = /\binstanceof (?:Uint8Array|Buffer|ArrayBuffer|Array|Promise|Date|Map|Set)\b/;
    expect(matches([...loaded], banned, 'code')).toEqual([]);
  });
});

describe('a fault in one call ends no process (R1)', () => {
  test('handlers return their promises to the transport, which answers when they reject', () => {
    const services = src.filter(({ path }) => /^src\/(?:leader|server)\/.*service\.ts$/.test(path));
    expect(services.length).toBeGreaterThan(2);
    expect(matches(services, /\bvoid [\w.]+\(/, 'code')).toEqual([]);
  });
});

/** Names of the sentences in errors, problems and epochs. */
const NAMES = 'message|details?|reason|why|hint|warning|(?:drainW|w)aitsFor|brake|summary|shortage';
const TEXT = String.raw`(?:\b(?:${NAMES})|\bString\((?:error|cause)\))`;
const SEARCH =
  'includes|startsWith|endsWith|match|matchAll|search|indexOf|split|replace|replaceAll';
/** Code that searches or edits such a sentence, selects some of a list, or compares one. */
const READS_TEXT = new RegExp(
  [
    String.raw`${TEXT}\)?[?!]?\s*\.(?:${SEARCH})\(`,
    String.raw`\.(?:test|exec)\((?:[\w.?]|\(\w+ as \w+\))*${TEXT}(?![.\w])`,
    String.raw`${TEXT} [!=]== (?:[A-Z][A-Z_]+\b|' )`,
    String.raw`[!=]== (?:\w+\.)*(?:brake|waitsFor)\b`,
    String.raw`\bwarnings\s*\.(?:filter|find\w*|some|every|includes|indexOf)\(`,
  ].join('|'),
  'g',
);
/** Two words in a regular expression, or in the argument of a search. The variable may be any. */
const WORDS = String.raw`[a-z]{2}\)? (?:\(\?:)?[a-z]{2}`;
const HAS_WORDS = new RegExp(
  [
    String.raw`/(?<=(?:[(\[,=] ?|^ *)/)(?![/*])(?=[^/\n]*${WORDS})[^/\n]+/[a-z]*(?=[.,;)\]]|$)`,
    String.raw`\.(?:${SEARCH})\((['\x60])(?:(?!\1).)*${WORDS}\w*`,
  ].join('|'),
  'gm',
);

/** Returns the code of a source that depends on the words of a sentence. */
function parsersIn({ text, code }: Omit<Source, 'path'>): string[] {
  const isCode = (start: number, end: number) => code.slice(start, end) === text.slice(start, end);
  // In a comment or a string, `code` has only spaces before a match, or in place of its dot.
  const literals = text.matchAll(HAS_WORDS).filter(({ 0: found, index }) => {
    return found.startsWith('.') ? isCode(index, index + 1) : isCode(index - 2, index);
  });
  return [...code.matchAll(READS_TEXT), ...literals].map(([found]) => found);
}

describe('no decision is made from the text of an error, a problem or an epoch', () => {
  /**
   * Files that may inspect error messages of other libraries, which have no error code for the
   * cause, in order to show the user a clearer message.
   */
  const TRANSLATORS = [
    'src/cli/call/request-json.ts', // JSON.parse
    'src/cli/options.ts', // Commander
    'src/client/causes.ts', // Node.js
    'src/storage/storage-error.ts', // LevelDB
    'src/transport/grpc/call-error.ts', // OpenSSL
    'src/viewstore/etcd-member.ts', // etcd
    'src/viewstore/local.ts', // LevelDB
  ];

  /** All else that the rule finds. Further entries need as good a reason. */
  const EXCEPTIONS = [
    // Removes the hint that the same table of codes has appended, whatever its words.
    'src/cli/call/call-failure.ts: details.replace(',
    // The arguments of a command.
    'src/cli/client/advice.ts: /^kvs-client (?!cert|backup keygen|backup verify)/',
    // Joins lines.
    'src/cli/exit-code.ts: message.replaceAll(',
    // Texts of the YAML parser, and of Linux.
    'src/cli/setting-sources.ts: message.split(',
    String.raw`src/runtime/descriptors.ts: /^Max open files +(\d+|unlimited)/m`,
    // Leaves out figures to fold like lines, whatever their words.
    'src/server/server-process.ts: message.replace(',
    'src/tools/chaos/backlog.ts: String(error).replaceAll(',
    'src/tools/chaos/fuzz.ts: String(error).replace(',
    // Checks of what a command prints for people.
    "src/tools/chaos/bank.ts: .includes('starting again",
    'src/tools/demo/demo.ts: / by two-phase commit between /',
    // Texts of Node.js, and one of our HTTP/2 layer, which has no code for it.
    'src/viewstore/etcd-probes.ts: /ECONNRESET|EPIPE|socket hang up|connection was closed/',
  ];

  test('outcomes, retries and refusals follow from codes and facts', () => {
    const others = src.filter(({ path }) => !TRANSLATORS.includes(path));
    const found = others.flatMap((source) =>
      parsersIn(source).map((code) => `${source.path}: ${code}`),
    );
    expect(found.toSorted()).toEqual(EXCEPTIONS.toSorted());
  });

  test.each([
    'if (/dropped/.test(error.details)) retry();',
    'return message.includes(hasEnded(lease));',
    'const isLost = detail === LOCK_LOST;',
    "if (String(error).startsWith('no')) return;",
    "if (result.detail !== 'aborted') return;",
    // The filter for tenants, the levels of the log, and the console, as they were in 0.1.0.
    'warning.startsWith(`user ${user} uses `) ||',
    String.raw`names.has(/^namespace (\S+) is (?:nearly )?full /.exec(warning)?.[1] ?? '');`,
    'warnings: status.warnings.filter(isOwn),',
    "if (text === brake) return ['error', text, OUTAGE_MS];",
    'const isOutage = text.startsWith(`${closed} buckets take no writes`);',
    'return epoch.reason.split(/; (?!to )/).map((logged) => {',
    "[/^moved buckets to/, 'buckets were copied to', true],",
    String.raw`const MORE = / \(and (\d+) more servers?\)$/;`,
    String.raw`const kind = reason.replace(/\bserver \d+([^:]*).*/, '$1');`,
    "return viewChange.waitsFor\n  .replaceAll(CLUTTER, '');",
    'const [head] = problem.summary.split(SEPARATOR);',
    'if (/^\\d+ of/.test(status.brake)) return;',
  ])('the rule sees %s', (text) => {
    expect(parsersIn({ text, code: codeOnly(text) })).not.toEqual([]);
  });

  test.each([
    "if (problem.kind === 'quota' && waitsFor !== '') show(summary, warnings.length);",
    "const lines = text.split('\\n');",
    "// warning.startsWith('the disk is full')",
    'say(404, `try /livez, /readyz or /metrics; or ${where}`);',
  ])('the rule allows %s', (text) => {
    expect(parsersIn({ text, code: codeOnly(text) })).toEqual([]);
  });
});

describe('no directory is removed under a running server', () => {
  test('temporary clusters come from withClusters, which waits for their processes', () => {
    // The demo can leave its cluster running.
    const allowed = ['src/tools/demo/main.ts', 'src/tools/harness/temporary-clusters.ts'];
    const others = src.filter(({ path }) => !allowed.includes(path));
    expect(matches(others, /\bnew LocalCluster\(/, 'code')).toEqual([]);
  });
});

describe('words', () => {
  test('nothing is left for later', () => {
    expect(matches(src, /\b(?:TODO|FIXME)\b/, 'text')).toEqual([]);
  });
});

/** Lists the project's files with git or, outside a git checkout, from the usual folders. */
function projectFiles(): string[] {
  try {
    const listed = execFileSync('git', ['ls-files', '-co', '--exclude-standard', '-z'], {
      cwd: root,
      encoding: 'utf8',
      stdio: ['ignore', 'pipe', 'ignore'],
    });
    return listed.split('\0').filter((path) => path !== '' && existsSync(join(root, path)));
  } catch {
    const all = ['bin', 'docs', 'proto', 'scripts', 'src', 'test'].flatMap(filesBelow);
    return all.filter((path) => !path.includes('/node_modules/'));
  }
}

/** Returns the files that a page links to or shows, as paths relative to the repository's root. */
function linksOf(page: string): string[] {
  const links = read(page).matchAll(
    /\]\(<?([^)\s>]+)|^\[[^\]]+\]:\s*(\S+)|(?:src|srcset|href)="([^"]+)"/gm,
  );
  return [...links]
    .map((link) => (link[1] ?? link[2] ?? link[3] ?? '').replace(/[#?].*$/, ''))
    .filter((target) => target !== '' && !/^[a-z]+:/.test(target))
    .map((target) =>
      normalize(join(dirname(page), target))
        .split(sep)
        .join('/'),
    );
}

describe('documents', () => {
  test('every one is linked from README.md or from another page', () => {
    const documents = filesBelow('docs');
    const pages = ['README.md', ...documents].filter(
      (path) => path.endsWith('.md') && existsSync(join(root, path)),
    );
    const linked = new Set(
      pages.flatMap((page) => linksOf(page).filter((target) => target !== page)),
    );
    expect(documents.filter((path) => !linked.has(path))).toEqual([]);
  });

  test('every link leads to a file, and to a heading if it names one', () => {
    const headingsOf = (page: string): string[] =>
      Array.from(read(page).matchAll(/^#+ (.*)/gm), ([, title = '']) =>
        title
          .toLowerCase()
          .replace(/[^\w -]/g, '')
          .replaceAll(' ', '-'),
      );
    const pages = projectFiles().filter((path) => path.endsWith('.md'));
    const broken = pages.flatMap((page) =>
      Array.from(read(page).matchAll(/\]\((?![a-z]+:)([^)#\s]*)(?:#([^)\s]+))?\)/g))
        .filter(([, path = '', heading]) => {
          const target = path === '' ? page : join(dirname(page), path);
          if (!existsSync(join(root, target))) return true;
          return heading !== undefined && !headingsOf(target).includes(heading);
        })
        .map(([link]) => `${page}: ${link}`),
    );
    expect(broken).toEqual([]);
  });

  test('every source file, test and folder that a page names exists', () => {
    // A path from the root, or a source file in backticks, which may omit `src/` or `src/core/`.
    const path = /\b(?:src|test)\/[\w./-]*[\w/]|(?<=`)[\w-]+\/[\w/-]+\.ts(?=`)/g;
    const exists = (name: string): boolean =>
      ['', 'src', 'src/core'].some((folder) => existsSync(join(root, folder, name)));
    const missing = ['README.md', 'CONTRIBUTING.md', ...filesBelow('docs')]
      .filter((page) => page.endsWith('.md'))
      .flatMap((page) =>
        (read(page).match(path) ?? [])
          .filter((name) => !exists(name))
          .map((name) => `${page}: ${name}`),
      );
    expect(missing).toEqual([]);
  });
});

describe('dependencies', () => {
  test('the lock file and the settings of npm name no registry', () => {
    for (const folder of ['.', 'scripts/docs']) {
      expect(read(`${folder}/package-lock.json`)).not.toMatch(/"resolved": "http/);
      expect(read(`${folder}/.npmrc`)).not.toMatch(/registry\s*=\s*http/);
    }
  });

  test('every version in package.json is exact', () => {
    const manifest = JSON.parse(read('package.json')) as Record<string, Record<string, string>>;
    const ranges = ['dependencies', 'devDependencies', 'overrides'].flatMap((kind) =>
      Object.entries(manifest[kind] ?? {}).filter(
        ([, version]) => !/^(?:\d+\.\d+\.\d+|file:dist\/packages\/\w+)$/.test(version),
      ),
    );
    expect(ranges).toEqual([]);
  });
});

describe('these rules can see', () => {
  test('code apart from comments, strings and templates', () => {
    const source = [
      "const a = 'Date'; // Date",
      '/* Date',
      ' */ const b = `Date ${Date.now({ x: `}` })} Date`;',
      "const c = /'Date/.test(a) ? 1 / 2 : 3;",
    ].join('\n');
    const code = codeOnly(source);
    expect(code).toHaveLength(source.length);
    expect(code.match(/Date/g)).toHaveLength(1);
    expect(code).toContain('.test(a) ? 1 / 2 : 3;');
  });

  test('every form of import', () => {
    const source = [
      "import type { A } from './a.js';",
      'export * from "./b.js";',
      "import './c.js';",
      "const d = await import('./d.js');",
      "// import './e.js';",
      "const f = 'import ./f.js';",
    ].join('\n');
    expect(importsOf(source)).toEqual(['./a.js', './b.js', './c.js', './d.js']);
  });
});
