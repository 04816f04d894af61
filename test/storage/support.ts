import { spawn } from 'node:child_process';
import type { ChildProcessWithoutNullStreams } from 'node:child_process';
import { mkdtemp, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';

import { afterEach } from '@jest/globals';

import type { StoredRecord } from '../../src/core/common/operation.js';
import type { Engine } from '../../src/storage/engine/engine.js';
import { EntryRun } from '../../src/core/protocol/entry-run.js';
import { compareContents } from '../support/equality.js';
import { Entry, EntryKind } from '../../src/core/protocol/entry.js';
import type { ReplicaMeta } from '../../src/core/protocol/messages.js';
import type {
  DigestOptions,
  KeptPageRequest,
  LogRecord,
  PageRequest,
} from '../../src/core/protocol/outbox.js';
import { NO_CHANGE, type View, type ViewDelta } from '../../src/core/view/view.js';

compareContents();

const madeDirectories: string[] = [];
const children: Child[] = [];

afterEach(async () => {
  for (const child of children.splice(0)) await child.kill();
  for (const path of madeDirectories.splice(0)) await rm(path, { recursive: true, force: true });
});

/** A fresh directory that is removed after the test. */
export async function temporaryDirectory(): Promise<string> {
  const path = await mkdtemp(join(tmpdir(), 'kvs-storage-'));
  madeDirectories.push(path);
  return path;
}

export function bytes(text: string): Uint8Array {
  return new Uint8Array(Buffer.from(text, 'latin1'));
}

export function entry(sequence: number, key = `key${sequence}`, value = `value${sequence}`): Entry {
  const { Set } = EntryKind;
  return Entry.of({
    kind: Set,
    sequence,
    ballot: 7,
    version: sequence,
    atMs: 1,
    client: 'client',
    clientSequence: sequence,
    key,
    value: bytes(value),
  });
}

export function logged(bucket: number, sequence: number, value?: string): LogRecord {
  const made = entry(sequence, `key${sequence}`, value);
  return { type: 'entries', log: bucket, run: EntryRun.of([made]), commitPoint: sequence - 1 };
}

export function meta(sequence: number): ReplicaMeta {
  return {
    buckets: [1],
    sequence,
    ballot: 7,
    version: sequence,
    clockMs: 0,
    life: 0,
    dedup: [],
    intents: [],
    decisions: [],
    origins: [],
    causal: null,
  };
}

export function view(epoch: number): View {
  return {
    clusterId: 'cluster',
    epoch,
    parameters: {
      bucketCount: 8,
      replicaCount: 2,
      minInSync: 2,
      policy: 'ring',
      shardCount: 0,
      shardSpread: 'even',
      leaseMs: 1,
      graceMs: 2,
      rebalanceRateBytes: 0,
      rebalancePaused: false,
      slowAfterMs: 0,
    },
    members: new Map(),
    rows: [],
    logs: new Map(),
    change: NO_CHANGE,
    namespaces: new Map(),
    users: new Map(),
    reason: 'test',
    atMs: 5,
  };
}

/** The view as a delta from nothing. */
export function asDelta(whole: View): ViewDelta {
  const { clusterId, epoch, parameters, change, namespaces, reason, atMs } = whole;
  const span = { fromEpoch: 0, toEpoch: epoch };
  const members = Array.from(whole.members.values());
  const rows = Array.from(whole.logs.values());
  const lists = { members, rows, namespaces, users: whole.users };
  return { clusterId, ...span, parameters, ...lists, change, reason, atMs };
}

/** Nothing in these tests may fail by itself. */
export function noFatal(error: Error): void {
  throw error;
}

/** Runs `child.js` with the built storage, as a process of its own. */
export class Child {
  private readonly process: ChildProcessWithoutNullStreams;
  readonly lines: string[] = [];
  private wake: () => void = () => undefined;
  private ended = false;
  private errors = '';

  constructor(...args: string[]) {
    const script = fileURLToPath(new URL('child.js', import.meta.url));
    this.process = spawn(process.execPath, [script, ...args]);
    children.push(this);
    createInterface(this.process.stdout).on('line', (line) => {
      this.lines.push(line);
      this.wake();
    });
    this.process.stderr.on('data', (data: Buffer) => (this.errors += data.toString()));
    this.process.on('close', () => {
      this.ended = true;
      this.wake();
    });
  }

  /** Waits until the child has printed so many lines. */
  async printed(lines: number): Promise<void> {
    while (this.lines.length < lines) {
      if (this.ended) throw new Error(`the child ended early: ${this.errors}`);
      await this.news();
    }
  }

  /** kill -9, and everything that it had printed. */
  async kill(): Promise<string[]> {
    this.process.kill('SIGKILL');
    while (!this.ended) await this.news();
    return this.lines;
  }

  private news(): Promise<void> {
    return new Promise((resolve) => {
      this.wake = resolve;
    });
  }
}

/** Selects the records of one bucket after a key. */
export function pageAfter(
  bucket: number,
  after: string,
  records: number,
  most: number,
): PageRequest {
  return { buckets: [bucket], start: `${after}\0`, end: '', records, bytes: most };
}

export function keptAfter(
  snapshot: string,
  bucket: number,
  after: string,
  records: number,
): KeptPageRequest {
  const range = { start: `${after}\0`, end: '', keys: [] };
  return { snapshot, bucket, ...range, records, bytes: 1e9 };
}

/** Replaces the records of a bucket, durably. */
export function refill(
  engine: Engine,
  bucket: number,
  records: readonly StoredRecord[],
): Promise<void> {
  engine.clear(bucket);
  for (const record of records) engine.put(bucket, record);
  return engine.settled();
}

/** The options of a digest that reads all records at one instant. */
export const WHOLE: DigestOptions = {
  purpose: 'scrub',
  start: '',
  end: '',
  records: Infinity,
  bytes: Infinity,
  ms: Infinity,
};
