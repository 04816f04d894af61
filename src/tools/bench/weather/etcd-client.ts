import { setTimeout as pause } from 'node:timers/promises';

import { BinaryReader, BinaryWriter, WireType } from '@bufbuild/protobuf/wire';
import { Client, type ServiceError, status } from '@grpc/grpc-js';

import type { EtcdCluster, EtcdMember } from '../../harness/etcd-cluster.js';
import { waitFor } from '../../harness/local-cluster.js';
import { insecure } from '../../harness/grpc-js.js';
import type { LoadClient } from '../steady-load.js';

/** The default of a kvs client. */
const TIMEOUT_MS = 5000;
/** The wait between two attempts in etcd's own client. */
const RETRY_MS = 25;
const CALL_MS = 2000;
const MOVE_MS = 60_000;
/** Numbers of fields in `PutRequest`, `RangeRequest` and `RangeResponse` of etcd's API. */
const FIELD = { key: 1, value: 2, kvs: 2, valueOfPair: 5 } as const;

const same = (bytes: Buffer): Buffer => bytes;

/** Calls the JSON gateway of a member. Returns null if it refuses or does not answer. */
export async function callEtcd<T>(address: string, path: string, body = {}): Promise<T | null> {
  try {
    const request = { method: 'POST', body: JSON.stringify(body) };
    const signal = AbortSignal.timeout(CALL_MS);
    const answer = await fetch(`http://${address}/v3/${path}`, { ...request, signal });
    const result = (await answer.json()) as T;
    return answer.ok ? result : null;
  } catch {
    return null;
  }
}

function statusOf(address: string) {
  return callEtcd<{ leader?: string; header: { member_id: string } }>(
    address,
    'maintenance/status',
  );
}

/** Makes a member the leader. */
export async function moveLeader(etcd: EtcdCluster, wanted: EtcdMember): Promise<void> {
  await waitFor('etcd to move its leader', MOVE_MS, async () => {
    const leader = await etcd.leader();
    if (leader === wanted) return true;
    const targetID = (await statusOf(wanted.address))?.header.member_id;
    await callEtcd(leader.address, 'maintenance/transfer-leadership', { targetID });
    return false;
  });
}

/**
 * Sends every operation to etcd's leader, and repeats it at the next leader if that one is gone.
 * etcd's own client does not repeat a put, and a put that a member forwards to a dead leader waits
 * until its deadline. So this client gives etcd better figures than its own would.
 */
export class EtcdClient implements LoadClient {
  private readonly members: readonly Client[];
  private leader = 0;
  private search: Promise<void> | null = null;

  /** `addresses`: the leader first. */
  constructor(private readonly addresses: readonly string[]) {
    const options = { 'grpc.enable_http_proxy': 0 };
    this.members = addresses.map((address) => new Client(address, insecure(), options));
  }

  async get(key: string): Promise<{ value: Uint8Array } | null> {
    const pair = fieldOf(await this.call('Range', keyed(key)), FIELD.kvs);
    const value = pair && fieldOf(pair, FIELD.valueOfPair);
    return value && { value };
  }

  set(key: string, value: string): Promise<unknown> {
    return this.call('Put', keyed(key).tag(FIELD.value, WireType.LengthDelimited).string(value));
  }

  close(): void {
    for (const member of this.members) member.close();
  }

  private async call(method: string, writer: BinaryWriter): Promise<Buffer> {
    const [path, request] = [`/etcdserverpb.KV/${method}`, Buffer.from(writer.finish())];
    const deadline = Date.now() + TIMEOUT_MS;
    for (;;) {
      const member = this.members[this.leader]!;
      try {
        return await new Promise((resolve, reject) => {
          member.makeUnaryRequest(path, same, same, request, { deadline }, (error, answer) => {
            if (error === null) resolve(answer!);
            else reject(error);
          });
        });
      } catch (error) {
        if ((error as ServiceError).code !== status.UNAVAILABLE) throw error;
        if (Date.now() >= deadline) throw error;
        await (this.search ??= this.findLeader(deadline));
      }
    }
  }

  private async findLeader(deadline: number): Promise<void> {
    let found = -1;
    while (found < 0 && Date.now() < deadline) {
      await pause(RETRY_MS);
      const all = await Promise.all(this.addresses.map(statusOf));
      found = all.findIndex((one) => one !== null && one.leader === one.header.member_id);
    }
    if (found >= 0) this.leader = found;
    this.search = null;
  }
}

function keyed(key: string): BinaryWriter {
  return new BinaryWriter().tag(FIELD.key, WireType.LengthDelimited).string(key);
}

/** Returns the first field of bytes with this number in a protobuf message. */
function fieldOf(message: Uint8Array, wanted: number): Uint8Array | null {
  for (const reader = new BinaryReader(message); reader.pos < reader.len;) {
    const [number, type] = reader.tag();
    if (number === wanted) return reader.bytes();
    reader.skip(type);
  }
  return null;
}
