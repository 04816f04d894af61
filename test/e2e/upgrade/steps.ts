// The steps of a `setr` that need protocol version 2, through every interface.
import { Client, type ServiceError } from '@grpc/grpc-js';
import { expect } from '@jest/globals';

import { connect, type KvsClient, type KvsError } from '../../../src/client/index.js';
import { internals } from '../../../src/client/internal.js';
import { codeOf, insecure } from '../../../src/tools/harness/grpc-js.js';
import { type LocalCluster, waitFor } from '../../../src/tools/harness/local-cluster.js';
import {
  ConditionKind,
  KeyValueServiceService,
  SetRRequest,
  type SetRStep,
} from '../../../src/wire/gen/kvs/v1/kv.js';
import { THROUGH_FAULTS_MS } from '../support.js';

const NAMESPACES = ['default', 'ordered'];
const HOUR_MS = 3_600_000;
const [COUNT, KEPT, ABSENT] = ['steps/count', 'steps/kept', 'steps/absent'];
const OK = 'OK';
const REFUSED = expect.stringMatching(/^(kvs-client: )?INCOMPATIBLE_BUILD: .*upgrade finalize/);

/** Returns `OK`, or the code and the text of the error. */
type Attempt = () => Promise<string>;

/** Sends each new step with this build. The cluster needs the namespace `ordered`. */
export class NewSteps {
  private constructor(
    private readonly cluster: LocalCluster,
    private readonly own: KvsClient,
    private readonly former: KvsClient,
  ) {}

  /** `own` and `former`: clients of this library and of the former one. */
  static async start(cluster: LocalCluster, own: KvsClient, former: KvsClient): Promise<NewSteps> {
    for (const name of NAMESPACES) {
      await former.namespace(name).set(KEPT, 'first', { ttlMs: HOUR_MS });
    }
    return new NewSteps(cluster, own, former);
  }

  /** `formerServers`: the addresses of the servers that run the former release. */
  async areRefused(formerServers: readonly string[]): Promise<void> {
    for (const name of NAMESPACES) {
      for (const attempt of [...this.ofLibrary(name), ...this.ofCommand(name)]) {
        expect(await attempt()).toEqual(REFUSED);
      }
      for (const { listen } of this.cluster.servers) {
        // A former server skips the field `steps`, and refuses a request without writes.
        const refusal = formerServers.includes(listen)
          ? expect.stringMatching(/^INVALID:/)
          : REFUSED;
        for (const attempt of ofGrpc(name, listen)) expect(await attempt()).toEqual(refusal);
      }
      const left = await this.former.namespace(name).text().scan({ prefix: 'steps/' }).toArray();
      expect(left).toMatchObject([{ key: KEPT, value: 'first' }]);
    }
  }

  /** The former library adds to the same counter meanwhile, and reads the results. */
  async work(): Promise<void> {
    const { cluster } = this;
    await this.untilViewHasSpread();
    for (const name of NAMESPACES) {
      const former = this.former.namespace(name).text();
      const ofServers = cluster.servers.flatMap(({ listen }) => ofGrpc(name, listen));
      const attempts = [...this.ofLibrary(name), ...this.ofCommand(name), ...ofServers];
      for (const attempt of attempts) {
        const [outcome] = await Promise.all([attempt(), former.add(COUNT, 100)]);
        expect(outcome).toBe(OK);
      }
      // The library adds with a step and with an update, the command once, and each server once.
      const sum = 100 * attempts.length + 3 + cluster.servers.length;
      const values = (await former.getr([COUNT, KEPT, ABSENT])).map((one) => one?.value);
      expect(values).toEqual([String(sum), 'next', undefined]);
      expect(await former.ttl(KEPT)).toBeGreaterThan(0);
    }
  }

  private ofLibrary(name: string): Attempt[] {
    const keys = this.own.namespace(name).text();
    const calls: (() => Promise<unknown>)[] = [
      () => keys.setr([{ key: COUNT, add: 1, ifNotNegative: true }]),
      () =>
        keys.setr([
          { key: ABSENT, check: true, ifAbsent: true },
          { key: 'steps/checked', value: '' },
        ]),
      () => keys.setr([{ key: KEPT, value: 'next', keepTtl: true }]),
      () => keys.set(KEPT, 'next', { keepTtl: true }),
      () => keys.update([COUNT, KEPT], ([count = '0']) => [String(Number(count) + 1), 'next']),
    ];
    const failure = ({ code, message, hint }: KvsError): string => `${code}: ${message}; ${hint}`;
    return calls.map((call) => () => call().then(() => OK, failure));
  }

  private ofCommand(name: string): Attempt[] {
    const options = ['--namespace', name, '--timeout', `${THROUGH_FAULTS_MS}ms`];
    return [
      ['setr', '--add', `${COUNT}=1`],
      ['setr', 'steps/checked', '', '--if', `${ABSENT}=0`],
      ['setr', KEPT, 'next', '--keep-ttl'],
      ['set', KEPT, 'next', '--keep-ttl'],
    ].map((args) => async () => {
      const { code, stderr } = await this.cluster.client([...options, ...args]);
      return code === 0 ? OK : stderr;
    });
  }

  /** Servers and clients learn of the end of an upgrade a moment after the view leader. */
  private async untilViewHasSpread(): Promise<void> {
    const { epoch } = await this.cluster.status();
    const hasView = async (kvs: KvsClient): Promise<boolean> =>
      (await internals(kvs).view()).epoch >= epoch;
    await waitFor('the view of the client', THROUGH_FAULTS_MS, () => hasView(this.own));
    for (const { listen, name } of this.cluster.servers) {
      await waitFor(`the view of ${name}`, THROUGH_FAULTS_MS, async () => {
        const kvs = await connect({ gateways: listen, timeoutMs: THROUGH_FAULTS_MS });
        return hasView(kvs).finally(() => kvs.close());
      });
    }
  }
}

function ofGrpc(namespace: string, address: string): Attempt[] {
  const next = { $case: 'value', value: Buffer.from('next') } as const;
  const condition = ConditionKind.CONDITION_KIND_IF_ABSENT;
  const requests: Partial<SetRStep>[][] = [
    [{ key: Buffer.from(COUNT), action: { $case: 'add', value: 1 } }],
    [
      { key: Buffer.from(ABSENT), action: { $case: 'check', value: true }, condition },
      { key: Buffer.from('steps/checked'), action: next },
    ],
    [{ key: Buffer.from(KEPT), action: next, keepTtl: true }],
  ];
  return requests.map((steps) => () => setR(address, SetRRequest.create({ namespace, steps })));
}

function setR(address: string, request: SetRRequest): Promise<string> {
  const { path, requestSerialize, responseDeserialize } = KeyValueServiceService.setR;
  const client = new Client(address, insecure());
  const { promise, resolve } = Promise.withResolvers<string>();
  const options = { deadline: Date.now() + THROUGH_FAULTS_MS };
  const done = (error: ServiceError | null): void =>
    resolve(error === null ? OK : `${codeOf(error)}: ${error.details}`);
  client.makeUnaryRequest(path, requestSerialize, responseDeserialize, request, options, done);
  return promise.finally(() => client.close());
}
