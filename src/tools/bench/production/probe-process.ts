// The small requests of another client. They have a process of their own, so that the decoding of
// large answers does not delay them.
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';

import { Metadata } from '@grpc/grpc-js';

import {
  Compare,
  Compare_CompareTarget as Target,
  KVService,
  type LeaseKeepAliveResponse,
  LeaseService,
  RangeRequest,
  type RangeResponse,
  type WatchResponse,
  WatchService,
} from '../../../wire/gen/etcd/rpc.js';
import { EtcdConnection } from '../../chaos/etcd/client.js';
import { serveTasks } from '../../harness/client-process.js';
import { bytes, createWatcher, prefix, putOp, rangeOp } from '../../harness/etcd-requests.js';
import { PROBE, type ProbeKind, type Probed, type ProbeTask } from './probe.js';
import { CALL_MS, credentialsIn } from './stores.js';

const KEYS = { start: '/registry/leases/', count: 200 } as const;
const VALUE = randomBytes(500);

/** The mod revision of each key, as far as it is known. */
const revisions = new Map<string, number>();

/** The connection to one member, with its streams. */
class Link {
  readonly client: EtcdConnection;
  private readonly renewals;
  private readonly events;
  private lease = '0';
  /** Revision of the last event. */
  private seen = 0;
  private readonly renewing: ((response: LeaseKeepAliveResponse) => void)[] = [];
  private readonly awaited = new Map<number, (seen: true) => void>();

  constructor(address: string, certsDir: string | undefined) {
    this.client = new EtcdConnection(address, credentialsIn(certsDir), PROBE.patienceMs);
    const metadata = new Metadata();
    metadata.set('hasleader', 'true');
    // After the end of a stream, its probes fail because they get no answer.
    this.renewals = this.client.stream(LeaseService.leaseKeepAlive).on('error', () => undefined);
    this.events = this.client.stream(WatchService.watch, metadata).on('error', () => undefined);
    this.renewals.on('data', (response: LeaseKeepAliveResponse) => {
      this.renewing.shift()?.(response);
    });
    this.events.on('data', ({ events }: WatchResponse) => {
      this.seen = events.at(-1)?.kv!.modRevision ?? this.seen;
      for (const [revision, done] of this.awaited) {
        if (revision <= this.seen && this.awaited.delete(revision)) done(true);
      }
    });
  }

  async open(): Promise<void> {
    const grant = { ID: '0', TTL: 3600 };
    this.lease = (await this.client.call(LeaseService.leaseGrant, grant, CALL_MS)).ID;
    this.events.write(createWatcher({ ...prefix(KEYS.start), prevKv: true }));
    await once(this.events, 'data', { signal: AbortSignal.timeout(CALL_MS) });
  }

  async renew(): Promise<true> {
    this.renewals.write({ ID: this.lease });
    const { TTL } = await new Promise<LeaseKeepAliveResponse>((done) => this.renewing.push(done));
    if (TTL <= 0) throw new Error('the lease has ended');
    return true;
  }

  async eventOf(revision: number): Promise<true> {
    return revision <= this.seen || new Promise((done) => this.awaited.set(revision, done));
  }

  close(): void {
    this.renewals.cancel();
    this.events.cancel();
    this.client.close();
  }
}

/** Asks the members in turn, without waiting for their answers. */
class Probe {
  private readonly probed: Probed = {
    timesMs: { update: [], read: [], renewal: [], event: [] },
    failures: [],
  };
  private readonly begun: Promise<unknown>[] = [];
  private readonly timer = setInterval(() => this.begin(), PROBE.everyMs);
  private turn = 0;

  constructor(private readonly links: readonly Link[]) {}

  async stop(): Promise<Probed> {
    clearInterval(this.timer);
    await Promise.all(this.begun);
    for (const link of this.links) link.close();
    return this.probed;
  }

  private begin(): void {
    const link = this.links[this.turn % this.links.length]!;
    const name = `${KEYS.start}node-${this.turn++ % KEYS.count}`;
    const read = RangeRequest.create({ key: bytes(name) });
    this.begun.push(
      this.update(link, name),
      this.timed('read', link.client.call(KVService.range, read)),
      this.timed('renewal', link.renew()),
    );
  }

  /** Updates a key as Kubernetes does, and waits for the event. */
  private async update(link: Link, name: string): Promise<void> {
    const key = bytes(name);
    const targetUnion = { $case: 'modRevision', value: revisions.get(name) ?? 0 } as const;
    const request = {
      compare: [Compare.create({ key, target: Target.MOD, targetUnion })],
      success: [putOp({ key, value: VALUE })],
      failure: [rangeOp({ key })],
    };
    const answer = await this.timed('update', link.client.call(KVService.txn, request));
    if (answer === null) return;
    if (answer.succeeded) {
      revisions.set(name, answer.header!.revision);
      await this.timed('event', link.eventOf(answer.header!.revision));
    } else {
      const { kvs } = answer.responses[0]!.response!.value as RangeResponse;
      revisions.set(name, kvs[0]?.modRevision ?? 0);
    }
  }

  /** Resolves to null after a failure. */
  private async timed<T>(kind: ProbeKind, work: Promise<T>): Promise<T | null> {
    const startMs = performance.now();
    let timer: NodeJS.Timeout | undefined;
    const late = new Promise<never>((_, reject) => {
      timer = setTimeout(() => reject(new Error('no answer')), PROBE.patienceMs);
    });
    try {
      return await Promise.race([work, late]);
    } catch (error) {
      this.probed.failures.push(`${kind}: ${(error as Error).message}`);
      return null;
    } finally {
      clearTimeout(timer);
      this.probed.timesMs[kind].push(performance.now() - startMs);
    }
  }
}

let probe: Probe | null = null;

serveTasks<ProbeTask>(async (task) => {
  if (task.type === 'stop') return probe!.stop();
  const links = task.addresses.map((address) => new Link(address, task.certsDir));
  await Promise.all(links.map((link) => link.open()));
  probe = new Probe(links);
  return null;
});
