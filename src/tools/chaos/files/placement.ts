import { Buffer } from 'node:buffer';
import { createHash } from 'node:crypto';
import { rmSync } from 'node:fs';
import { join } from 'node:path';

import { connect, type KvsClient, KvsError } from '../../../client/index.js';
import { waitFor } from '../../harness/local-cluster.js';
import type { DaemonHome } from './daemon-home.js';
import { damage, failingCalls, type FileFault, filesIn, kindOf } from './faults.js';
import { type ClusterImage, KEYS, NAMESPACES, PATIENCE_MS, ROUNDS, valueAfter } from './image.js';

/** Limit of one call. It is short, so that the exit of the victim is noticed soon. */
const CALL_MS = 1000;
/** Times that the copy of the victim is read before it must be whole. */
const MOST_ROUNDS = 4;
/** The last group of the log is shorter than this. */
const GROUP_BYTES = 6000;
/** The option that a refusal must name, and that repairs the victim. */
const REPAIR = {
  'kvs-server': ['--if-damaged replace', { ifDamaged: 'replace' }],
  'kvs-viewleader': ['--recover', { recover: true }],
} as const;

export type Outcome = 'served' | 'restarted' | 'repaired' | 'refused' | 'typed errors' | 'lost end';

/** A cell of the matrix. The seed chooses the file of that kind, and the place in it. */
export interface Cell {
  readonly seed: number;
  readonly program: DaemonHome['program'];
  readonly kind: string;
  readonly fault: FileFault;
}

class VictimEnded extends Error {}

/** One fault in one file of one daemon, the victim, and what the cluster makes of it. */
export class Placement {
  private readonly victim: DaemonHome;
  private readonly others: readonly DaemonHome[];
  private client: KvsClient | null = null;
  private outcome: Outcome = 'served';
  /** True if the victim has the only copy of the records. */
  private readonly isOnly: boolean;
  /** True while no other server runs, so that a read may fail with DAMAGED. */
  private isAlone: boolean;
  private hasErrors = false;
  /** True if the fault looks like a crash during earlier writes, which one copy cannot notice. */
  private mayLoseEnd = false;
  /** Keys that were written after the fault, and acknowledged. */
  private readonly probes: string[] = [];

  constructor(
    private readonly image: ClusterImage,
    private readonly cell: Cell,
  ) {
    const isServer = cell.program === 'kvs-server';
    this.victim = isServer ? image.primary : image.leader;
    this.others = image.daemons.filter((daemon) => daemon !== this.victim);
    this.isOnly = isServer && image.setup.servers === 1;
    this.isAlone = this.isOnly;
  }

  /** No start reads the value files, so their damage waits for the scrub. */
  private get isScrubbed(): boolean {
    return this.cell.kind.includes('values');
  }

  private get options(): { scrubIntervalMs?: number } {
    return this.isScrubbed ? { scrubIntervalMs: 50 } : {};
  }

  /** Throws if a promise is broken. */
  async run(): Promise<Outcome> {
    const { image, victim, options } = this;
    image.copy('last', 'data');
    for (const { directory } of image.daemons) rmSync(join(directory, 'log'), { force: true });
    const prefix = this.placeFault();
    try {
      for (const daemon of this.others) await daemon.start(options);
      if (prefix.length > 0) await this.failCalls(prefix);
      await victim.start(options);
      if (await this.serves()) return this.hasErrors ? 'typed errors' : this.outcome;
      const [advice, repair] = REPAIR[victim.program];
      const line = victim.lastLine!;
      // A disk that works again must have lost nothing.
      const isRight = prefix.length === 0 && /^\S+ DAMAGED: /.test(line) && line.includes(advice);
      if (!isRight) throw new Error(line);
      if (this.isOnly) return 'refused';
      await victim.stop();
      await victim.start(repair);
      if (await this.serves()) return 'repaired';
      throw new Error(victim.lastLine!);
    } finally {
      await this.client?.close({ timeoutMs: 0 });
      await Promise.all(image.servers.map((server) => server.stop()));
      await image.leader.stop();
    }
  }

  /** Runs the victim until it fails or is stopped. A stop writes to every kind of file. */
  private async failCalls(prefix: readonly string[]): Promise<void> {
    await this.victim.spawn(prefix);
    await this.serves(false);
    await this.victim.stop();
    this.hasErrors = false;
    const line = this.victim.lastLine;
    if (line === null) return;
    if (!/^\S+ (DAMAGED|FAILED|DISK_FULL): /.test(line)) throw new Error(line);
    this.outcome = 'restarted';
  }

  /** Damages the file, or returns the command under which calls on it fail. */
  private placeFault(): string[] {
    const { seed, kind, fault } = this.cell;
    const { directory } = this.victim;
    const random = createHash('sha256').update(`${seed}`).digest();
    const filesOf = (copy: string): string[] =>
      filesIn(join(directory, copy)).filter((name) => kindOf(name) === kind);
    const files = filesOf('last');
    const file = files[random[0]! % files.length]!;
    const path = join(directory, 'data', file);
    const prefix = failingCalls(fault, path, 1 + (random[1]! % 2));
    if (prefix.length > 0) return prefix;
    // If the file did not exist then, its predecessor stands for it.
    const copy = `older-${1 + (random[2]! % 2)}`;
    const former = filesOf(copy).findLast((name) => name <= file);
    const older = former && join(directory, copy, former);
    const intactBytes = damage(fault, path, random.readUInt32BE(4) / 2 ** 32, older);
    const isAtEnd = kind === 'log/N.log' && fault !== 'missing' && intactBytes < GROUP_BYTES;
    this.mayLoseEnd = this.isOnly && this.image.setup.end === 'kill' && isAtEnd;
    return [];
  }

  /** Reads all records and writes one. Returns false if the victim has ended with an error. */
  private async serves(checksCopy = true): Promise<boolean> {
    const { image } = this;
    try {
      await this.until('a connection', async () => {
        this.client ??= await connect({ addresses: image.leader.address, timeoutMs: CALL_MS });
        return true;
      });
      await this.readAll();
      await this.until('a write', async () => {
        const key = `probe ${this.probes.length}`;
        await this.client!.set(key, Buffer.alloc(5000, key));
        return this.probes.push(key) > 0;
      });
      if (this.isOnly || !checksCopy) return true;
      await this.until('all copies', () => image.hasAllCopies());
      if (this.victim === image.leader) return true;
      await this.checkCopy();
      return true;
    } catch (error) {
      if (error instanceof VictimEnded) return false;
      throw error;
    }
  }

  /** Reads from the victim alone, which shows that its copy is whole. */
  private async checkCopy(): Promise<void> {
    const servers = this.image.servers.filter((server) => server !== this.victim);
    for (let round = 1; ; round += 1) {
      for (const server of servers) await server.stop();
      this.isAlone = true;
      this.hasErrors = false;
      await this.readAll();
      this.isAlone = false;
      if (!this.hasErrors) return;
      if (!this.isScrubbed || round === MOST_ROUNDS) throw new Error('the victim stays damaged');
      // Nothing tells when the scrub has passed all records, and these reads came before it.
      for (const server of servers) await server.start(this.options);
      await this.until('all copies', () => this.image.hasAllCopies());
    }
  }

  private async readAll(): Promise<void> {
    for (const name of NAMESPACES) {
      const read = (key: number): Promise<void> => {
        const values = [ROUNDS, ROUNDS - 1].map((round) => valueAfter(round, name, key));
        return this.read(name, `${key}`, values);
      };
      // One read waits for the cluster, because the retries of all would cost much CPU time.
      await read(0);
      await Promise.all(KEYS.map(read));
    }
    for (const key of this.probes) await this.read('default', key, [Buffer.alloc(5000, key)]);
  }

  /** `values`: the right one, and the one before the end of the log. */
  private read(name: string, key: string, values: readonly (Buffer | null)[]): Promise<void> {
    return this.until(`key ${key} of ${name}`, async () => {
      let found: Uint8Array | undefined;
      try {
        found = (await this.client!.namespace(name).get(key))?.value;
      } catch (error) {
        if (!this.isAlone || !(error instanceof KvsError) || error.code !== 'DAMAGED') throw error;
        this.hasErrors = true;
        return true;
      }
      const age = values.findIndex((value) => (found ? value?.equals(found) : value === null));
      if (age === 1 && this.mayLoseEnd) this.outcome = 'lost end';
      else if (age !== 0) throw new Error(`key ${key} of ${name} is ${found ? 'wrong' : 'absent'}`);
      return true;
    });
  }

  /** Waits for a condition, through typed errors. Throws VictimEnded. */
  private async until(what: string, condition: () => Promise<boolean>): Promise<void> {
    let last: unknown;
    const holds = async (): Promise<boolean> => {
      for (const { lastLine } of this.others) if (lastLine !== null) throw new Error(lastLine);
      if (this.victim.lastLine !== null) throw new VictimEnded();
      return condition().catch((error: unknown) => {
        if (!(error instanceof KvsError)) throw error;
        last = error;
        return false;
      });
    };
    await waitFor(what, PATIENCE_MS, holds).catch((error: Error) => {
      throw Object.assign(error, { cause: error.cause ?? last });
    });
  }
}
