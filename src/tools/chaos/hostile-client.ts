import { setTimeout as pause } from 'node:timers/promises';

import { type ServiceError, status } from '@grpc/grpc-js';

import { connect } from '../../client/index.js';
import { Code } from '../../core/common/codes.js';
import { TRAITS } from '../../core/common/operation-kinds.js';
import { namespaceNamed } from '../../core/view/namespace.js';
import { credentialsOf } from '../../transport/security/credentials.js';
import { viewFromWire } from '../../wire/convert-view.js';
import * as wire from '../../wire/gen/kvs/v1/kv.js';
import { readResponse } from '../../wire/result-codec.js';
import {
  DOOMED,
  HOSTILE_SPACES,
  HOSTILE_USER,
  HostileRequests,
} from '../checkers/hostile-requests.js';
import type { Prng } from '../checkers/prng.js';
import type { LocalCluster } from '../harness/local-cluster.js';
import { coverage } from './coverage.js';
import { EtcdConnection } from './etcd/client.js';

const METHODS = wire.KeyValueServiceService;
const same = (bytes: Buffer): Buffer => bytes;
const EXCHANGE = { path: METHODS.exchange.path, requestSerialize: same, responseDeserialize: same };
/** A burst waits for its answers within these times, ms. */
const BURST = { frames: 12, leastMs: 120, mostMs: 300 } as const;
const DOOMED_VALUE = Buffer.from(DOOMED);
const CALL_MS = 3000;
const PATIENT_MS = 60_000;

/**
 * Sends `HostileRequests` to all servers, and calls the gateway with reused idempotency keys and
 * changed cursors, sessions and tokens. With certificates it is a tenant.
 */
export class HostileClient {
  private readonly faults = new Set<string>();
  /** The cursors, sessions and tokens of earlier answers, by their kind and namespace. */
  private readonly texts = new Map<string, string>();

  private constructor(
    private readonly servers: readonly EtcdConnection[],
    private readonly requests: HostileRequests,
    private readonly random: Prng,
  ) {}

  /** Creates its namespaces and its user. */
  static async of(
    cluster: LocalCluster,
    random: Prng,
    foreignKeys: readonly string[],
  ): Promise<HostileClient> {
    const { clientOptions, certsDir } = cluster;
    const client = await connect({ ...clientOptions, timeoutMs: PATIENT_MS });
    try {
      const { namespaces, users, tokens } = client.admin;
      for (const name of HOSTILE_SPACES) {
        await namespaces.create(name, { kind: name === 'restored' ? 'ordered' : name });
        if (certsDir) await users.grant(HOSTILE_USER, { namespace: name, read: true, write: true });
      }
      const own = credentialsOf(
        certsDir ? { certsDir, token: await tokens.create(HOSTILE_USER) } : {},
      );
      const servers = cluster.servers.map(({ listen }) => new EtcdConnection(listen, own, CALL_MS));
      const view = viewFromWire(
        (await servers[0]!.call(METHODS.getServerView, {}, PATIENT_MS)).view!,
      );
      const numberOf = (name: string): number => namespaceNamed(view, name)!.number;
      const foreignSpaces = [0, ...view.namespaces.keys()];
      const targets = { numberOf, foreignKeys, foreignSpaces, buckets: view.rows.length };
      return new HostileClient(
        servers,
        new HostileRequests(random, targets, certsDir ? HOSTILE_USER : ''),
        random,
      );
    } finally {
      await client.close();
    }
  }

  /** Returns the answers that show a fault of a server. */
  async run(forMs: number): Promise<string[]> {
    coverage.expect('hostile setr', 'hostile set', 'hostile call of the gateway');
    const endMs = performance.now() + forMs;
    for (let burst = 1; performance.now() < endMs; burst += 1) {
      const calls = [this.resume(), this.write(burst), this.write(burst), this.write(burst)].map(
        (call) => {
          return call.then(() => coverage.count('hostile call of the gateway'));
        },
      );
      for (let left = BURST.frames; left > 0; left -= 1) calls.push(this.exchange());
      const answered = calls.map((call) =>
        call.catch((error: ServiceError) => this.onFailure(error)),
      );
      await Promise.race([Promise.all([...answered, pause(BURST.leastMs)]), pause(BURST.mostMs)]);
    }
    for (const server of this.servers) server.close();
    return Array.from(this.faults);
  }

  private onFailure({ code = status.INTERNAL, message }: ServiceError): void {
    if (code === status.INTERNAL) this.faults.add(message);
  }

  private async exchange(): Promise<void> {
    const { frame, operation } = this.requests.next();
    readResponse(await this.random.pick(this.servers).first(EXCHANGE, frame), (result) => {
      this.requests.learn(operation, result);
      if (result.code === Code.Ok) coverage.count(`hostile ${TRAITS[operation.kind].label}`);
      if (result.code === Code.Damaged) this.faults.add(result.detail);
      if (
        [result, ...result.records].some(
          ({ value }) => value !== null && DOOMED_VALUE.equals(value),
        )
      ) {
        this.faults.add('a transaction whose condition failed has written a key');
      }
    });
  }

  private write(clientSequence: number): Promise<unknown> {
    const { random } = this;
    const server = random.pick(this.servers);
    const writes = ['g', 'h'].map((start) => {
      return { key: Buffer.from(start + random.whole(1, 6)), value: Buffer.from('1') };
    });
    const namespace = random.chance(0.8) ? 'hashed' : 'ordered';
    const numbered = { namespace, client: Buffer.alloc(16), clientSequence };
    if (random.chance(0.7))
      return server.call(METHODS.setR, wire.SetRRequest.create({ ...numbered, writes }));
    const single = { ...numbered, key: writes[0]!.key };
    return random.pick<() => Promise<unknown>>([
      () => server.call(METHODS.add, wire.AddRequest.create({ ...single, amount: 1000 })),
      () => server.call(METHODS.delete, wire.DeleteRequest.create(single)),
      () => server.call(METHODS.expire, wire.ExpireRequest.create(single)),
    ])();
  }

  /** Continues a scan, a watch or a session, mostly from a changed or foreign position. */
  private async resume(): Promise<void> {
    const { random, texts, requests } = this;
    const server = random.pick(this.servers);
    const kind = random.pick(['cursor', 'token', 'session'] as const);
    const namespace = kind === 'session' ? 'causal' : random.pick(HOSTILE_SPACES);
    const own = texts.get(kind + namespace) ?? '';
    const text = random.pick([
      random.pick(['', ...texts.values()]),
      own.replace(/\d+(?!.*:)/g, (digits) =>
        random.chance(0.3) ? String(requests.number()) : digits,
      ),
      own.replace(/\w(?!.*:)/g, (letter) =>
        random.chance(0.1) ? random.pick([...'09Az_']) : letter,
      ),
    ]);
    const asked = { namespace, [kind]: text, key: Buffer.from('h'), limit: 1, progressMs: 50 };
    const calls = {
      cursor: async () => (await server.call(METHODS.scan, wire.ScanRequest.create(asked))).cursor,
      token: async () => (await server.first(METHODS.watch, wire.WatchRequest.create(asked))).token,
      session: async () => (await server.call(METHODS.set, wire.SetRequest.create(asked))).session,
    };
    texts.set(kind + namespace, await calls[kind]());
  }
}
