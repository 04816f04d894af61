import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

import {
  figureTexts,
  type Measured,
  ROW_NAMES,
  type RowName,
  ROWS,
  verdictsOf,
  verdictText,
} from './goals.js';

export interface WeatherRow extends Measured {
  /** The duration or the number of faults. */
  readonly extent: string;
  /** Date, commit, versions and machine. */
  readonly occasion: string;
}

type WeatherRows = Partial<Record<RowName, WeatherRow>>;

/** The section is the last one of the page. */
const HEADING = '## When one machine is slow or gone';
const INTRODUCTION = `
\`\`\`sh
make bench BENCH=weather
make bench BENCH=weather ARGS='--only calm,stutter --seconds 10 --rounds 3'
\`\`\`

measures the rows below and replaces them here. All of them take about 35 minutes, and need Linux,
root, and \`etcd\` 3.5, \`kube-apiserver\`, \`strace\` and \`ip\` on the PATH.
\`--help\` lists the options.

Each row begins with a new cluster of three members with default settings; kvs and etcd take
turns. One Node.js process starts 200 writes and 200 linearizable reads per second, whether or not
earlier ones have ended, and times each from the moment at which it was due. An operation fails
after 5 s. Every read is checked, and at the end all records are read back.

- For etcd, read "follower" for "secondary" and "leader" for "primary". Its client sends to the
  leader. When that is gone, the client looks for the next one every 25 ms, and repeats its
  operations there. This favours etcd, whose own client repeats reads, but no put that it has sent.
- \`disk\`: strace holds the member's \`fsync\`, \`fdatasync\` and \`pwrite\` calls.
- \`link\`: a relay delays one direction between the member and the others.
- \`machines\`, \`kubernetes\`: three network namespaces, each with a server and a view leader. Each
  also has a member of etcd, or one API server runs outside of them. Faults alternate: all processes
  of a machine are killed, or its packets are dropped, for at least 4 s. Before each fault the
  cluster is whole, and the roles are moved so that the machine has the next combination of the
  primary, the active view leader and etcd's leader.
- \`away\`: all members of the view's etcd are paused, and a fourth server asks to join meanwhile.
  The logs of the view leaders must have each epoch once, and agree with the servers' views.
- \`busy\`: 256 callers each begin an operation as soon as their last one has ended.
`;

export function weatherRows(docs: string): WeatherRows {
  const file = fileIn(docs);
  return existsSync(file) ? (JSON.parse(readFileSync(file, 'utf8')) as WeatherRows) : {};
}

/** Replaces one row in the file of results and on the page. */
export function keepWeatherRow(docs: string, name: RowName, row: WeatherRow): void {
  const [file, page] = [fileIn(docs), join(docs, 'benchmarks.md')];
  mkdirSync(dirname(file), { recursive: true });
  writeFileSync(file, `${JSON.stringify({ ...weatherRows(docs), [name]: row }, null, 1)}\n`);
  writeFileSync(page, withWeather(existsSync(page) ? readFileSync(page, 'utf8') : '', docs));
}

/** Returns the page with a new section on the rows that `docs` keeps. */
export function withWeather(page: string, docs: string): string {
  const others = page.split(HEADING)[0]!.trimEnd();
  return [others, '', HEADING, INTRODUCTION, ...tableOf(weatherRows(docs))].join('\n');
}

function tableOf(rows: WeatherRows): string[] {
  const names = ROW_NAMES.filter((name) => rows[name] !== undefined);
  if (names.length === 0) return [];
  const lines = names.map((name) => {
    const row = rows[name]!;
    const cells = [
      [`\`${name}\`: ${ROWS[name][0]} (${row.extent})`],
      figureTexts(row.kvs),
      figureTexts(row.etcd),
      verdictsOf(name, row, rows.calm?.kvs).map(verdictText),
    ];
    return `| ${cells.map((cell) => cell.join('<br>')).join(' | ')} |`;
  });
  const occasions = Array.from(new Set(names.map((name) => rows[name]!.occasion)), (occasion) => {
    return `- ${names.filter((name) => rows[name]!.occasion === occasion).join(', ')}: ${occasion}`;
  });
  return [
    '| condition | kvs | etcd | goals |',
    '|---|---|---|---|',
    ...lines,
    '',
    'The figures are kept in [a file](benchmarks/weather.json). They were measured here:',
    '',
    ...occasions,
    '',
  ];
}

function fileIn(docs: string): string {
  return join(docs, 'benchmarks', 'weather.json');
}
