import { createHash, randomInt } from 'node:crypto';
import { closeSync, openSync, readFileSync, readSync, writeSync } from 'node:fs';
import { join } from 'node:path';

import { connect, type KvsClient } from '../../../client/index.js';
import { tablesIn } from '../../../storage/engine/table-format.js';
import { systemCode } from '../../../storage/storage-error.js';
import { type Daemon, type LocalCluster, waitFor } from '../../harness/local-cluster.js';
import { coverage } from '../coverage.js';

const SERVERS = 3;
const KEYS = 3000;
const VALUE_BYTES = 1000;
const CALLERS = 32;
const BITS_AT_ONCE = 10;
const CALL_MS = 60_000;
const PATIENCE_MS = 120_000;
/** The footer of a table has unused bytes, which nothing corrects. */
const FOOTER_BYTES = 48;

/** A byte of a table, and its value before the fault. */
interface Flip {
  readonly table: string;
  readonly at: number;
  readonly intact: number;
}

/**
 * Flips bits in the tables of one running server after the other. Every call must succeed and be
 * right, and the cluster must return to three intact copies (D7). Its only help is that of a
 * service manager: a server that has ended is started again, with the same options.
 */
export async function flipBits(
  cluster: LocalCluster,
  bits: number,
  say: (line: string) => void,
): Promise<void> {
  await cluster.start(SERVERS);
  await cluster.settled(SERVERS);
  const client = await connect({ ...cluster.clientOptions, timeoutMs: CALL_MS });
  const records = new Records(client);
  try {
    await records.change(1);
    for (let round = 1; (round - 1) * BITS_AT_ONCE < bits; round += 1) {
      const victim = cluster.servers[round % SERVERS]!;
      // After a restart, all records are in tables, and none is cached.
      await victim.stop();
      await restart(victim);
      await cluster.settled(SERVERS, PATIENCE_MS);
      const { id } = victim.ports!;
      const flips = Array.from({ length: BITS_AT_ONCE }, () => flip(victim, 1 << randomInt(8)));
      coverage.count('fault flipped bit', flips.length);
      if (round % 4 === 2) {
        flips.push(flip(victim, 0b11));
        coverage.count('fault two bits in a block');
      }
      await records.check();
      await records.change(1 / 3);
      await waitFor(`intact tables on ${victim.name}`, PATIENCE_MS, async () => {
        if (!victim.alive) await restart(victim);
        return victim.ports!.id !== id || flips.every((one) => isGone(victim, one));
      });
      await cluster.waitForStatus('three copies', PATIENCE_MS, (now) => now.underReplicated === 0);
      await cluster.settled(SERVERS, PATIENCE_MS);
      await records.check();
      const outcome = victim.ports!.id === id ? 'corrected its tables' : 'made a new copy';
      say(`${round * BITS_AT_ONCE} bits: no wrong answer; ${victim.name} has ${outcome}`);
    }
  } finally {
    await client.close({ timeoutMs: 0 });
  }
}

/** A start is refused for as long as the cluster has not continued without the server. */
async function restart(server: Daemon): Promise<void> {
  await waitFor(`${server.name} to start`, PATIENCE_MS, async () => {
    if (server.exitCode !== 0 && !/^kvs-server: DAMAGED: /m.test(server.logTail())) {
      throw new Error(`${server.name} has ended for another reason\n${server.logTail()}`);
    }
    server.spawn(['--listen', server.lastPorts!.listen]);
    await server.ready(PATIENCE_MS).catch((error: unknown) => {
      if (server.alive) throw error;
    });
    return server.alive;
  });
}

/** Returns the sizes of the tables in use, by their paths. */
function tablesOf({ directory }: Daemon): Map<string, number> {
  const pathOf = (name: string): string => join(directory, 'data', 'engine', name);
  const manifest = readFileSync(pathOf(readFileSync(pathOf('CURRENT'), 'utf8').trim()));
  const tables = Array.from(tablesIn(manifest));
  return new Map(tables.map(([one, bytes]) => [pathOf(`${one}.ldb`.padStart(10, '0')), bytes]));
}

function flip(server: Daemon, mask: number): Flip {
  for (;;) {
    const tables = Array.from(tablesOf(server));
    const largest = Math.max(...tables.map(([, bytes]) => bytes));
    const [table, bytes] = tables[randomInt(tables.length)]!;
    // So every byte is equally likely.
    const at = randomInt(largest);
    const intact = at < bytes - FOOTER_BYTES ? byteAt(table, at, mask) : null;
    if (intact !== null) return { table, at, intact };
  }
}

function isGone(server: Daemon, { table, at, intact }: Flip): boolean {
  return !tablesOf(server).has(table) || byteAt(table, at) === intact;
}

/** Reads a byte, then flips the bits of `mask` in the file. Null: a compaction has deleted it. */
function byteAt(path: string, at: number, mask = 0): number | null {
  try {
    const [file, byte] = [openSync(path, 'r+'), Buffer.alloc(1)];
    readSync(file, byte, 0, 1, at);
    if (mask !== 0) writeSync(file, Buffer.of(byte[0]! ^ mask), 0, 1, at);
    closeSync(file);
    return byte[0]!;
  } catch (error) {
    if (systemCode(error) !== 'ENOENT') throw error;
    return null;
  }
}

/** Records that are overwritten and deleted, so that a skipped block would uncover older ones. */
class Records {
  private readonly values = new Map<string, Buffer>();
  private writes = 0;

  constructor(private readonly client: KvsClient) {}

  /** Changes this share of the keys. */
  change(share: number): Promise<void> {
    return forEachKey(async (key) => {
      if (Math.random() >= share) return;
      const hash = createHash('shake128', { outputLength: VALUE_BYTES });
      const value = hash.update(`${++this.writes}`).digest();
      if (this.writes % 10 === 0) {
        this.values.delete(key);
        await this.client.delete(key);
      } else {
        this.values.set(key, value);
        await this.client.set(key, value);
      }
    });
  }

  /** Reads all keys singly and by a scan. Throws for a wrong answer. */
  async check(): Promise<void> {
    const scanned = new Map<string, Uint8Array>();
    const scan = async (): Promise<void> => {
      for await (const { key, value } of this.client.scan()) scanned.set(String(key), value);
    };
    const gets = forEachKey(async (key) => this.judge(key, (await this.client.get(key))?.value));
    await Promise.all([gets, scan()]);
    for (const key of [...this.values.keys(), ...scanned.keys()]) this.judge(key, scanned.get(key));
  }

  private judge(key: string, found: Uint8Array | undefined): void {
    const right = this.values.get(key);
    if (found === undefined ? right === undefined : right?.equals(found) === true) return;
    throw new Error(`broken D7: ${key} is ${found === undefined ? 'absent' : 'wrong'}`);
  }
}

async function forEachKey(visit: (key: string) => Promise<void>): Promise<void> {
  let next = 0;
  const call = async (): Promise<void> => {
    while (next < KEYS) await visit(`key ${next++}`);
  };
  await Promise.all(Array.from({ length: CALLERS }, call));
}
