import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { count, size } from '../../../cli/output.js';
import {
  CALLERS,
  type Compared,
  HEAD,
  lineOf,
  LIVE_BYTES,
  OVERWRITES,
  ROWS,
  SCANNED_RECORDS,
} from './rows.js';

export interface SavedRow extends Compared {
  /** Rounds, date, commit, versions and machine. */
  readonly occasion: string;
}

const INTRODUCTION = `## Large values, disk space and scans

\`make bench BENCH=values ARGS=--save\` measures these rows, and \`--only\` selects some of them.
Each system has three members and ${CALLERS} callers. Values are random bytes. etcd and its
client are as above.

- **Writes.** The values have ${size(LIVE_BYTES)} together; of 128 B there are 10,000.
  A pass makes as many writes as there are records, to random keys, and etcd is compacted after
  each pass. A round has ${OVERWRITES} passes, and one more precedes the first round. A turn
  ends when the servers are idle, and work between turns counts too, so garbage collection and
  compaction are included.
- **Disk.** The figures are those of the replica with the most. Written bytes are \`write_bytes\` of
  \`/proc/PID/io\`. The disk in use is the data directory without the write-ahead log. After the
  writes of 64 KiB everything is deleted, and kvs has five minutes to reach the goal. The file of
  etcd shrinks only when an operator defragments it.
- **Scans** read 100 consecutive keys among ${count(SCANNED_RECORDS)} records of 128 B,
  which are hashed in kvs. etcd is loaded in transactions and then restarted, because its reads
  cost more after many writes.
- **Caches.** Key and value sizes, operations, skew and times to live are those of
  [Twitter's cache clusters](https://github.com/twitter/cache-trace) (Yang, Yue and Rashmi,
  OSDI 2020; CC BY 4.0), with ${size(LIVE_BYTES)} of values, or at most 100,000 records.
  Valkey has the settings of Redis above, and both clients run in Node.js. \`WAIT\` blocks its
  connection, so iovalkey reads on a separate one, with automatic pipelining. The writes of one turn
  of the event loop share one pipeline and one \`WAIT 2\`, on an idle connection of a pool. A read
  of Valkey can return a write that no replica has yet; a read of kvs cannot.
`;

/** Written by hand. Revise it when new figures are saved. */
const CAUSES = `**Why goals are missed.**
Profiles of commit e97786fe, taken on a busy machine, show no single
cause. With \`cluster40\` an operation costs the servers of kvs about 2.4 times the CPU time of
Valkey's: 72 % of it is user time on the main threads, where no function has more than 4 %, files
take 12 %, sockets 8 %, and expiry under 2 %. With \`cluster50\` it costs at least twice as much:
compiling JavaScript takes 15 %, files 14 %, the scrub 10 %, sockets 6 %, copies 5 % and checksums
3 %, and the [order of calls](decisions/0026-order-of-calls.md) makes the callers of a hot key
wait for each other. Durability does not explain the gap, because a trace shows that a replica of
Valkey also flushes before it acknowledges; but Valkey never frees its file here, and a warm-up of
2 s for each further workload leaves code of kvs uncompiled. The CPU time of writes includes what
kvs uses during the turns of etcd, about a tenth of a core for timers, heartbeats and the scrub. In
the third round, which follows no turn of etcd, writes of 16 and 64 KiB cost kvs 0.49 and 0.53 times
the CPU time of etcd.
`;

export function tableOf(rows: Readonly<Record<string, Compared>>): string {
  return [HEAD, ...namesIn(rows).map((name) => lineOf(name, rows[name]!))].join('\n');
}

/** Replaces one row in the file of results. */
export function saveRow(docs: string, name: string, row: SavedRow): void {
  writeFileSync(fileIn(docs), `${JSON.stringify({ ...rowsIn(docs), [name]: row })}\n`);
}

/** Returns the section of the page, with the rows that are saved in `docs`. */
export function valuesSection(docs: string): string {
  const rows = rowsIn(docs);
  const names = namesIn(rows);
  if (names.length === 0) return INTRODUCTION;
  const occasions = Array.from(new Set(names.map((name) => rows[name]!.occasion)), (occasion) => {
    const some = names.filter((name) => rows[name]!.occasion === occasion);
    return `- ${some.join(', ')}: ${occasion}\n`;
  });
  const source =
    'The figures are kept in [a file](benchmarks/values.json). They were measured here:';
  return `${INTRODUCTION}\n${tableOf(rows)}\n\n${CAUSES}\n${source}\n\n${occasions.join('')}`;
}

function namesIn(rows: object): string[] {
  return Array.from(ROWS.keys()).filter((name) => name in rows);
}

function rowsIn(docs: string): Readonly<Record<string, SavedRow>> {
  const file = fileIn(docs);
  return existsSync(file)
    ? (JSON.parse(readFileSync(file, 'utf8')) as Record<string, SavedRow>)
    : {};
}

function fileIn(docs: string): string {
  return join(docs, 'benchmarks', 'values.json');
}
