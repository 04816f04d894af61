import { count } from '../../../cli/output.js';
import { CONNECTIONS } from './etcd.js';
import type { Results } from './results.js';
import {
  BATCH,
  BATCHES_IN_FLIGHT,
  FIRST_WARM,
  MANY,
  RECORDS,
  VALUE_BYTES,
  WARM_SECONDS,
  type Step,
} from './sample.js';

/** Introduction of the page: where, when and how everything was measured. */
export function introduction(results: Results): string[] {
  const { rounds, seconds, machine, leftOut, date, commit, command } = results;
  const failed = results.samples.reduce((sum, { figures }) => sum + figures.errors, 0);
  const turns = rounds === 1 ? 'one round' : `${rounds} rounds in which the systems took turns`;
  return [
    '# Benchmarks',
    '',
    'kvs beside etcd and Redis, and beside the parts that it is made of. A program writes this',
    'page, from [what it measured](benchmarks/results.json); no figure is set by hand:',
    '',
    '```sh',
    command,
    '```',
    '',
    `- ${date}, commit ${commit}`,
    `- ${machine.processor}, ${machine.cores} cores, which servers and load share;`,
    `  ${machine.memory} of memory, ${machine.system}, data on ${machine.fileSystem}`,
    `- Processes that wanted a core in the minute before it began: ${machine.load}`,
    `- ${seconds} s a point, after ${WARM_SECONDS} s that do not count; figures are of ${turns}:`,
    '  the median, in brackets the least and the most',
    `- All traffic is on the loopback interface; of all operations ${count(failed)} failed`,
    '',
    'What else the machine does moves rates and latencies: compare within this page only. The CPU',
    'of the servers is the steadiest figure.',
    '',
    ...leftOut.flatMap((what) => [`Left out: ${what}.`, '']),
  ];
}

/** Describes the setup of each system, so that readers can judge if the comparison is fair. */
export function settings({ versions }: Results): string[] {
  const version = (name: string): string => versions[name] ?? 'not known';
  return [
    '## How each was set up',
    '',
    `All have ${count(RECORDS)} keys of 16 bytes, drawn without skew, and values of ${VALUE_BYTES}`,
    'bytes that do not compress. Each starts on an empty directory in every round, and is stopped',
    'before the next one starts. "In flight" are callers of one client process, each of which',
    'waits for its answer.',
    '',
    `- **kvs** (Node.js ${version('node')}): a view leader and three servers with default`,
    '  settings: three replicas, all of which flush before the answer. One of them is the primary',
    '  of all buckets, which share a log until a fourth server joins: all keys have one order of',
    '  writes, as in etcd and Redis. Reads are linearizable, from the primary under its lease.',
    '  JavaScript is compiled while it runs, cold it is slow:',
    `  ${stepsOf(FIRST_WARM.writes)} come first, of writes and then`,
    `  ${stepsOf(FIRST_WARM.reads)} of reads, as in processes that run for`,
    `  longer than a benchmark; ${FIRST_WARM.batches} s of batches; of the 16 processes`,
    `  ${stepsOf(FIRST_WARM.many)}`,
    '  of writes. What new processes do has a table of its own. The client is the library, in a',
    '  Node.js process of its own.',
    `- **etcd** (${version('etcd')}): three nodes with default settings: a majority flushes`,
    '  before the answer. Reads are linearizable. The client is compiled, from etcd’s own library',
    `  in Go (${version('go')}), with ${CONNECTIONS} connections to the leader. Reads come before`,
    '  writes: after many writes etcd’s reads cost more, until it is restarted.',
    `- **Redis** (${version('redis')}): a master and two replicas with \`appendfsync always\` and`,
    '  without snapshots. `SET` and `WAIT 2` leave in one write, on a connection for each in',
    '  flight, from the same compiled client. `WAIT` says that the replicas have received the',
    '  write, not that they have flushed it.',
    `- **Batches**: ${BATCHES_IN_FLIGHT} at once. Of etcd, transactions of ${BATCH} puts; of kvs,`,
    `  a \`setr\` of ${BATCH} writes, which is one, too.`,
    `- **${MANY.clients} clients in ${MANY.processes} processes**: each client has one write in`,
    '  flight. The clients of a process share a connection, with which etcd, too, is quicker.',
    `- **Unary calls**: h2load of nghttp2 ${version('h2load')}, 4 connections with 16 calls`,
    '  each, always of one key, to etcd’s leader and to the key’s primary. The bytes of the',
    '  requests are the same.',
    '- **Bare stream**: one grpc-js server that answers each frame of reads at once, from nothing,',
    '  through the codec of kvs; one client that sends the next frame when one is answered.',
    '- **Bare log**: 64 writers on the log of a server, in one process, without gRPC, engine or',
    '  replication; beside kvs with one server and one replica.',
    '',
  ];
}

/** Describes a measurement of its own, which prints its table. */
export const GROWTH: readonly string[] = [
  '## More servers, more records',
  '',
  '```sh',
  'make bench BENCH=growth',
  "make bench BENCH=growth ARGS='--only servers,join --seconds 5'",
  '```',
  '',
  'prints what a growing cluster costs. All of it takes about half an hour on a machine with',
  'nothing else to do, and 20 GB of disk. `--only` names the parts to measure, `--seconds` the',
  'time for each point. `--keep` puts the rows into [a file](benchmarks/growth.json), from which',
  '`make bench-peers` makes the table below. Records have 128 bytes, and keys are drawn without',
  'skew.',
  '',
  '- `servers`: the CPU time of all servers for an operation, with 4, 6 and 9 servers and with 3',
  '  that are left of 6, as a multiple of that with 3 servers. Half of the operations are reads,',
  '  half are writes, of 10,000 records.',
  '- `records`: reads and writes a second with 1,000,000 and with 10,000,000 records, as a',
  '  multiple of those with 10,000.',
  '- `etcd`: reads and writes a second of kvs as a multiple of those of etcd, each with three',
  '  servers and the same 1,000,000 records.',
  '- `join`: a fourth server joins 1,000,000 records, at default settings, without load and with',
  '  1,000 operations a second: the time until nothing is left to move, the operations that',
  '  failed, and p99 during the move as a multiple of that before.',
  '- `placement`: the time to place 16,384 buckets on 1,000 servers, and the size of the view.',
  '',
  'Systems that are compared run at the same time and are loaded in turns: five times each, and 25',
  'times for reads. A multiple is the median of these rounds, in brackets the least and the most.',
  'Beside it are the figures of which it was made.',
  '',
];

/** Returns a text like `4 s at 1,000 in flight, 8 s at 64`. */
function stepsOf(steps: readonly Step[]): string {
  return steps
    .map(({ inFlight, seconds }, index) => {
      return `${seconds} s at ${count(inFlight)}${index === 0 ? ' in flight' : ''}`;
    })
    .join(', ');
}
