import { setTimeout as pause } from 'node:timers/promises';

import { type KvsClient, KvsError } from '../../../client/index.js';
import { waitFor } from '../../harness/local-cluster.js';
import { coverage } from '../coverage.js';
import { Owner } from './owner.js';

const THINK_MS = 50;
const KEYS = 100;
/** Short, so that the history reaches its final size early in a run. */
const HISTORY_MS = 120_000;
/** Rare large steps cost the servers far less than frequent small ones. */
const OWNER_THINK_MS = 400;
const OWNED_HISTORY_MS = 10_000;
/** An owner scans in one of this number of turns. */
const SCAN_TURNS = 10;
const TTL_MS = 30_000;
const CATCH_UP_MS = 30_000;

/**
 * Callers that use the same handles for a whole run: a watch, a lock, a counter, expiring values,
 * a causal session, and an `Owner` in each kind of namespace. Each checks its answers, and none of
 * their calls may fail, except that a session has to wait for a killed server that alone has some
 * of its writes (D5, H1).
 */
export class Tenants {
  /** Set while a killed server is away. Resolves when it is in sync again. */
  restart: Promise<unknown> | null = null;
  private isStopping = false;
  private written = 0;
  private watched = 0;

  /** `pace`: see `MixedOptions`. */
  constructor(
    private readonly client: KvsClient,
    private readonly pace: number,
  ) {}

  /** Resolves after `stop`. Rejects as soon as a call fails or a promise is broken. */
  async run(): Promise<void> {
    const { client } = this;
    const { namespaces } = client.admin;
    await namespaces.create('ordered', { kind: 'ordered', history: { ms: HISTORY_MS } });
    await namespaces.create('causal', { kind: 'causal' });
    const ordered = client.namespace('ordered', { kind: 'ordered' }).text();
    const session = client.namespace('causal', { kind: 'causal' }).text().session();
    const watch = await ordered.watch({ prefix: 'watched/' });
    const follow = async (): Promise<void> => {
      for await (const { changes } of watch) {
        for (const { value } of changes) {
          expect('W1', value, String((this.watched += 1)));
          coverage.count('watched change');
        }
      }
    };
    const write = async (): Promise<void> => {
      await this.repeat('ordered set', async (turn) => {
        await ordered.set(`watched/${turn % KEYS}`, String(turn));
        this.written = turn;
      });
      await waitFor('the watch', CATCH_UP_MS, () => this.watched === this.written);
      await watch.close();
    };
    await Promise.all([
      follow(),
      write(),
      this.own('hashed'),
      this.own('ordered'),
      this.own('causal'),
      this.repeat('add under a lock', async (turn) => {
        const sum = await client.withLock('lock', (under) => client.add('counter', 1, { under }));
        expect('D4', sum.value, turn);
      }),
      this.repeat('set with a time to live', async (turn) => {
        await client.set(`expiring/${turn}`, 'value', { ttlMs: TTL_MS });
      }),
      this.repeat('causal set and get', async (turn) => {
        await session.set(`${turn % KEYS}`, String(turn));
        const entry = await this.acrossRestart(() => session.get(`${turn % KEYS}`));
        expect('D5', entry?.value, String(turn));
      }),
    ]);
  }

  stop(): void {
    this.isStopping = true;
  }

  private async own(kind: 'hashed' | 'ordered' | 'causal'): Promise<void> {
    const name = `owned-${kind}`;
    const history = { ms: OWNED_HISTORY_MS };
    await this.client.admin.namespaces.create(name, {
      kind,
      ...(kind === 'ordered' && { history }),
    });
    const isCausal = kind === 'causal';
    const causal = isCausal ? this.client.namespace(name, { kind }) : null;
    const ranges = causal ?? this.client.namespace(name);
    const owner = new Owner({ keys: causal?.session() ?? ranges, ranges, isCausal });
    const read = (work: () => Promise<void>) => (isCausal ? this.acrossRestart(work) : work());
    const step = async (turn: number): Promise<void> => {
      await owner.write();
      await read(() => owner.get());
      if (turn % SCAN_TURNS !== 1) return;
      await read(() => owner.scan());
      coverage.count(`scan of ${kind} keys`);
    };
    await this.repeat(`writes and gets of ${kind} keys`, step, OWNER_THINK_MS);
    await owner.getAll();
    if (isCausal) {
      const isEqual = () =>
        owner.compareRange().then(
          () => true,
          () => false,
        );
      // The comparison below reports the difference.
      await waitFor('equal replicas', CATCH_UP_MS, isEqual).catch(() => undefined);
    }
    await owner.compareRange();
  }

  /** A causal read that lacks the writes of a killed server must succeed after its restart. */
  private async acrossRestart<T>(read: () => Promise<T>): Promise<T> {
    try {
      return await read();
    } catch (error) {
      const isUnavailable = error instanceof KvsError && error.code === 'UNAVAILABLE';
      if (this.restart === null || !isUnavailable) throw error;
      coverage.count('causal get that waited for a restart');
      await this.restart;
      return read();
    }
  }

  private async repeat(
    name: string,
    step: (turn: number) => Promise<void>,
    thinkMs = THINK_MS / this.pace,
  ): Promise<void> {
    coverage.expect(name);
    for (let turn = 1; !this.isStopping; turn += 1) {
      await step(turn).catch((cause: unknown) => {
        throw new Error(`${name} has failed in its turn ${turn}`, { cause });
      });
      coverage.count(name);
      await pause(thinkMs);
    }
  }
}

function expect(promise: string, found: unknown, wanted: string | number): void {
  if (found !== wanted) throw new Error(`${promise}: found ${String(found)} instead of ${wanted}`);
}
