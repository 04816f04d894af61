// A store beyond etcd's recommended size: written, listed, compacted and restarted.
import { Buffer } from 'node:buffer';
import { randomBytes } from 'node:crypto';
import { setTimeout as pause } from 'node:timers/promises';

import { parseSize } from '../../../cli/options.js';
import { count, size } from '../../../cli/output.js';
import { CallError } from '../../../transport/grpc/call-error.js';
import type { Callable } from '../../../transport/grpc/channel.js';
import { LibraryChannel } from '../../../transport/grpc/library-channel.js';
import { KVService, PutRequest, RangeRequest } from '../../../wire/gen/etcd/rpc.js';
import { type Daemon, waitFor } from '../../harness/local-cluster.js';
import { type Figures, quantile } from '../figures.js';
import { option, type Scenario } from '../runner.js';
import type { Surroundings } from '../system.js';
import { dataBytes, measureStep, POLL_MS, restart } from './step.js';

const VALUE_BYTES = 32 * 1024;
const CALLERS = 64;
/** The page size of Kubernetes. */
const PAGE_KEYS = 500;
/** Share of the keys that is overwritten. At 10 GiB that is less than the history may keep. */
const OVERWRITTEN = 0.08;
/** The compaction has ended when the disk has got this share of the replaced values back. */
const FREED = 0.9;
/** A prime. Keys are written with this distance, so their order is not that of the files. */
const STRIDE = 1_000_003;
const PREFIX = { start: '/registry/', end: '/registry0' } as const;
const PROBE = { key: Buffer.from('probe'), pauseMs: 20 } as const;
const DEADLINE_MS = 600_000;

interface Options {
  /** Bytes of all values. */
  readonly size: number;
  readonly memory?: string;
}

type OnStep = (row: string, figures: Figures) => void;

export const LARGE_ETCD: Scenario<Options> = {
  title: "A large store on one server, through etcd's API",
  rounds: 1,
  options: [
    option('--size <size>', 'of all values', parseSize, parseSize('10GiB')),
    option('--memory <size>', 'for the caches of the server; default: that of kvs-server', String),
  ],
  extentOf: (options) => `${size(options.size)} in random values of ${size(VALUE_BYTES)}`,
  async measure(runner, options) {
    for (const [round, side] of runner.inTurns(['kvs'])) {
      const onStep: OnStep = (row, figures) => runner.add({ row, side, round, figures });
      await runner.within((surroundings) => measureSteps(surroundings, options, onStep));
    }
  },
};

/** Throws if a call fails, a listing is wrong, or the space does not come back. */
async function measureSteps({ create }: Surroundings, options: Options, onStep: OnStep) {
  const { memory } = options;
  const cluster = create({ serverOptions: memory === undefined ? [] : ['--memory', memory] });
  await cluster.start(1);
  const keys = Math.ceil(options.size / VALUE_BYTES);
  const replaced = Math.ceil(keys * OVERWRITTEN);
  const store = new LargeStore(cluster.servers[0]!, keys, onStep);
  await store.served(`write, ${CALLERS} callers`, () => store.write(keys));
  await store.served(`list in pages of ${PAGE_KEYS}`, () => store.list(false));
  const mostBytes = store.diskBytes + replaced * (1 - FREED) * VALUE_BYTES;
  await store.served(`overwrite ${count(replaced)} keys`, () => store.write(replaced));
  await store.served('compact, until the space is free', () => store.compact(mostBytes));
  await store.step('restart after a kill, until the first read', () => store.restart());
  await store.served('list the keys without values', () => store.list(true));
}

class LargeStore {
  /** Each value is another part of these bytes. */
  private readonly random = randomBytes(4 * 1024 * 1024);
  /** Number of writes to each key. */
  private readonly writes: Uint8Array;
  private readonly client: Client;
  private readonly otherClient: Client;
  private revision = 0;

  constructor(
    private readonly server: Daemon,
    private readonly keys: number,
    private readonly onStep: OnStep,
  ) {
    this.writes = new Uint8Array(keys);
    this.client = new Client(server);
    this.otherClient = new Client(server);
  }

  /** Like `step`, while another client writes and reads a small key. */
  served(name: string, work: () => Promise<void>): Promise<void> {
    const { key, pauseMs } = PROBE;
    const timesMs: number[] = [];
    const timed = async <Request>(method: Callable<Request, unknown>, request: Request) => {
      const startMs = performance.now();
      await this.otherClient.call(method, request);
      timesMs.push(performance.now() - startMs);
    };
    let isDone = false;
    const probe = async (): Promise<void> => {
      for (;;) {
        await timed(KVService.put, PutRequest.create({ key, value: key }));
        await timed(KVService.range, RangeRequest.create({ key }));
        if (isDone) return;
        await pause(pauseMs);
      }
    };
    const both = () => Promise.all([probe(), work().finally(() => (isDone = true))]);
    return this.step(name, both, timesMs);
  }

  async step(name: string, work: () => Promise<unknown>, timesMs: number[] = []): Promise<void> {
    this.onStep(name, {
      ...(await measureStep(this.server, work)),
      probeP50Ms: quantile(timesMs, 0.5),
      probeP99Ms: quantile(timesMs, 0.99),
      probeLongestMs: quantile(timesMs, 1),
    });
  }

  /** Writes the first keys of the order of writing. */
  async write(keys: number): Promise<void> {
    let next = 0;
    const caller = async (): Promise<void> => {
      while (next < keys) {
        const at = (next++ * STRIDE) % this.keys;
        this.writes[at]! += 1;
        const request = PutRequest.create({ key: keyAt(at), value: this.valueAt(at) });
        const { header } = await this.client.call(KVService.put, request);
        this.revision = Math.max(this.revision, header!.revision);
      }
    };
    await Promise.all(Array.from({ length: CALLERS }, caller));
  }

  /** Lists at one revision as Kubernetes does, and checks each count, key and value. */
  async list(keysOnly: boolean): Promise<void> {
    const page = { rangeEnd: Buffer.from(PREFIX.end), limit: PAGE_KEYS, keysOnly };
    let [key, revision, at] = [Buffer.from(PREFIX.start), 0, 0];
    for (let hasMore = true; hasMore;) {
      const request = RangeRequest.create({ ...page, key, revision });
      const { header, kvs, more, count: left } = await this.client.call(KVService.range, request);
      if (left !== this.keys - at) throw new Error(`the page at key ${at} has the count ${left}`);
      for (const found of kvs) {
        const isRight =
          found.key.equals(keyAt(at)) && (keysOnly || found.value.equals(this.valueAt(at)));
        if (!isRight) throw new Error(`the listing is wrong at key ${at}`);
        at += 1;
      }
      revision ||= header!.revision;
      key = Buffer.concat([keyAt(at - 1), Buffer.of(0)]);
      hasMore = more;
    }
    if (at !== this.keys) throw new Error(`the listing has ${at} of ${this.keys} keys`);
  }

  async compact(mostBytes: number): Promise<void> {
    await this.client.call(KVService.compact, { revision: this.revision, physical: false });
    await waitFor('the space to be free', DEADLINE_MS, () => this.diskBytes <= mostBytes, POLL_MS);
  }

  async restart(): Promise<void> {
    await restart(this.server);
    const { kvs } = await this.client.call(KVService.range, RangeRequest.create({ key: keyAt(0) }));
    if (kvs[0]?.value.equals(this.valueAt(0)) !== true) throw new Error('the first key is wrong');
  }

  get diskBytes(): number {
    return dataBytes(this.server);
  }

  private valueAt(at: number): Buffer {
    const start = (at * 11 + this.writes[at]!) % (this.random.length - VALUE_BYTES);
    return this.random.subarray(start, start + VALUE_BYTES);
  }
}

/** Repeats no call. It connects again after a restart of the server. */
class Client {
  private channel: LibraryChannel | null = null;

  constructor(private readonly server: Daemon) {}

  call<Request, Response>(
    method: Callable<Request, Response>,
    request: Request,
  ): Promise<Response> {
    if (this.channel?.isUsable !== true) this.channel = new LibraryChannel(this.server.listen);
    const { channel } = this;
    return new Promise((resolve, reject) => {
      channel.unary(method, request, { timeoutMs: DEADLINE_MS }, (outcome) => {
        if (outcome instanceof CallError) reject(outcome);
        else resolve(outcome);
      });
    });
  }
}

function keyAt(at: number): Buffer {
  return Buffer.from(`${PREFIX.start}configmaps/default/${String(at).padStart(12, '0')}`);
}
