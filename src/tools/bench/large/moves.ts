// The CPU time of a move of small records, beside that of a full sync of Valkey.
import { Buffer } from 'node:buffer';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { connect } from 'node:net';

import { inParallel } from '../../harness/etcd-requests.js';
import { freePort } from '../../harness/free-port.js';
import { waitFor } from '../../harness/local-cluster.js';
import { Spawned } from '../../harness/spawned.js';
import { ADD_SERVER, DRAIN_SERVER } from '../events.js';
import { cpuMs } from '../figures.js';
import { startKvs } from '../kvs.js';
import { versionOf } from '../machine.js';
import { askRedis } from '../peers.js';
import { RECORDS_OPTION, type Scenario } from '../runner.js';
import type { Surroundings } from '../system.js';
import { untilIdle } from '../usage.js';

const RECORDS = 2_000_000;
const BYTES = { key: 13, value: 128 } as const;
const FILL = { batch: 200, width: 6 } as const;
const WAIT_MS = 300_000;
/** The part of all records that a fourth server gets. */
const SHARE = 3 / 4;

export const MOVES: Scenario<{ records?: number }> = {
  title: 'Moving small records',
  rounds: 1,
  options: [RECORDS_OPTION],
  extentOf: () => 'one new server',
  measure: (runner, { records = RECORDS }) =>
    runner.within(async (around) => {
      runner.uses(`Valkey ${versionOf('valkey-server')}`);
      const master = await startValkey(around);
      await fillValkey(master.port, records);
      const { cluster, client } = await startKvs({ name: 'kvs' }, around);
      await inParallel(Math.ceil(records / FILL.batch), FILL.width, (at) => {
        return client.setr(batchFrom(at * FILL.batch, records), { timeoutMs: 60_000 });
      });
      const pids = (): number[] => cluster.servers.flatMap((one) => (one.alive ? one.pid : []));
      const join = async (round: number) => {
        if (round > 1) await DRAIN_SERVER.happen(cluster, client);
        await untilIdle({ pids });
        return costOf(SHARE * records, pids, () => ADD_SERVER.happen(cluster, client));
      };
      const sync = async (own: Surroundings) => {
        const { port, pid } = await startValkey(own);
        const copy = async (): Promise<void> => {
          await askRedis(port, `REPLICAOF 127.0.0.1 ${master.port}`);
          await untilHolds(port, records);
        };
        return costOf(records, () => [master.pid, pid], copy);
      };
      for (const [round, side] of runner.inTurns(['kvs', 'Valkey'])) {
        await runner.within(async (own) => {
          const figures = await (side === 'kvs' ? join(round) : sync(own));
          runner.add({ row: `records of ${BYTES.value} B`, side, round, figures });
        });
      }
    }),
};

async function costOf(records: number, pids: () => number[], move: () => Promise<unknown>) {
  // Valkey sends its records from a child process.
  const [usedMs, beganMs] = [cpuMs(pids(), { withChildren: true }), performance.now()];
  await move();
  const megabytes = (records * (BYTES.key + BYTES.value)) / 1e6;
  return {
    cpuMsPerMegabyte: (cpuMs(pids(), { withChildren: true }) - usedMs) / megabytes,
    megabytesPerSecond: (1000 * megabytes) / (performance.now() - beganMs),
  };
}

/** Keys come in no order (Knuth's multiplicative hash), and values do not compress. */
function batchFrom(first: number, records: number): { key: string; value: Buffer }[] {
  const noise = randomBytes(FILL.batch * BYTES.value);
  return Array.from({ length: Math.min(FILL.batch, records - first) }, (_, at) => ({
    key: String(Math.imul(first + at, 2_654_435_761) >>> 0).padStart(BYTES.key, '0'),
    value: noise.subarray(at * BYTES.value, (at + 1) * BYTES.value),
  }));
}

async function startValkey({ directory, defer }: Surroundings) {
  const port = await freePort();
  const place = ['--bind', '127.0.0.1', '--port', String(port), '--dir', directory];
  const settings = ['--save', '', '--repl-diskless-sync-delay', '0'];
  const server = new Spawned('valkey-server', [...place, ...settings]);
  defer(() => server.stop('SIGKILL'));
  await untilHolds(port, 0);
  return { port, pid: server.pid };
}

async function fillValkey(port: number, records: number): Promise<void> {
  const socket = connect(port, '127.0.0.1').resume();
  for (let first = 0; first < records; first += FILL.batch) {
    const commands = batchFrom(first, records).map(({ key, value }) => {
      const words = ['SET', key, value.toString('latin1')];
      return `*3\r\n${words.map((word) => `$${word.length}\r\n${word}\r\n`).join('')}`;
    });
    if (!socket.write(Buffer.from(commands.join(''), 'latin1'))) await once(socket, 'drain');
  }
  await untilHolds(port, records);
  socket.destroy();
}

function untilHolds(port: number, records: number): Promise<unknown> {
  const holds = async () => (await askRedis(port, 'DBSIZE')) === `:${records}\r\n`;
  return waitFor(`${records} records in Valkey`, WAIT_MS, holds);
}
