import { Buffer } from 'node:buffer';

import { BUILD } from '../../core/common/build.js';
import { FORMATS } from '../../core/common/formats.js';
import {
  type KeyVersion,
  type LeaseId,
  type LeaseStatus,
  PLAIN_READ,
  type Revision,
} from '../../core/common/ordered.js';
import { loggedBytes } from '../../core/ordered/transaction-writes.js';
import { clock } from '../../runtime/clock.js';
import { PartedMessage } from '../../transport/grpc/parted-message.js';
import { batchesOf, BlockWriter } from '../../wire/backup-blocks.js';
import { versionToWire } from '../../wire/convert-ordered.js';
import { viewToWire } from '../../wire/convert-view.js';
import { SnapshotResponse } from '../../wire/gen/etcd/rpc.js';
import type { BackupEnd, BackupHeader, BackupHistory } from '../../wire/gen/kvs/v1/backup.js';
import { type EtcdCall, OPERATION, type Send } from './etcd-call.js';
import { heldErrorOf, HistoryHold } from './history-hold.js';
import { fieldHead } from './key-values.js';
import { type Ask, askPatiently, newestRevision } from './streams/requests.js';

const ALL_KEYS = { start: '', end: '' } as const;
/** Tag of `SnapshotResponse.blob`. */
const BLOB_TAG = 0x1a;
/** etcdctl keeps only a file that is as long as whole sectors and a SHA-256 hash. */
const SECTOR_BYTES = 512;
const HASH_BYTES = 32;
/** From this size on, more padding does not make the length prefixes of protobuf longer. */
const LEAST_PADDING_BYTES = 128;

/**
 * Sends a kvs backup of the caller's namespace, with the keys of the newest revision and the
 * leases. It holds one page at a time, and continues after a failover.
 */
export async function sendSnapshot(call: EtcdCall, send: Send<SnapshotResponse>): Promise<void> {
  const ask = askPatiently(call, { countsPages: true });
  const oldest = await newestRevision(ask, ALL_KEYS);
  const hold = new HistoryHold(call, ALL_KEYS, oldest);
  const fields = SnapshotResponse.create({ header: call.header(oldest) });
  const head = SnapshotResponse.encode(fields).finish();
  const writer = new BlockWriter({
    write: async (blob) => {
      // In parts, which saves two copies of the block.
      const before = Buffer.concat([head, fieldHead(BLOB_TAG, blob.length)]);
      const bytes = before.length + blob.length;
      const message = new PartedMessage(bytes, [before, blob]);
      call.keep(bytes);
      hold.awaitClient();
      await new Promise<void>((sent) => send([message], sent));
      hold.onRead();
      call.keep(-bytes);
    },
  });
  const empty = { namespace: call.served.space.number, oldest, keys: [], changes: [], leases: [] };
  const write = (part: Partial<BackupHistory>): Promise<void> =>
    writer.write({ history: { ...empty, last: false, readMs: 0, ...part } });

  await writer.write({ header: headerOf(call, oldest) });
  let records = 0;
  for await (const keys of batchesOf(keysAt(ask, oldest), (key) => loggedBytes([key]))) {
    records += keys.length;
    await write({ keys: keys.map((key) => ({ version: versionToWire(key), present: true })) });
  }
  // The keys of a lease that has expired since the revision are deleted at the end of a restore.
  for await (const leases of batchesOf(leasesOf(ask), () => 0)) {
    const unknown = { owner: '', endsWithKeys: false };
    await write({
      leases: leases.map(({ lease, ttlMs }) => ({ lease: String(lease), ttlMs, ...unknown })),
    });
  }
  await write({ last: true });
  await writer.write({ end: padded({ records, damaged: 0, omitted: [] }, writer) });
}

/** Without users, because a restore would replace their permissions for other namespaces. */
function headerOf({ server, served }: EtcdCall, revision: Revision): BackupHeader {
  const view = server.gateway.view!;
  const { number } = served.space;
  const namespaces = new Map([[number, view.namespaces.get(number)!]]);
  return {
    format: FORMATS.backup,
    build: BUILD.name,
    createdMs: Math.floor(clock.wallMs()),
    view: viewToWire({ ...view, namespaces, users: new Map() }),
    version: Math.max(revision, view.parameters.versionFloor ?? 0),
  };
}

async function* keysAt(ask: Ask, revision: Revision): AsyncGenerator<KeyVersion> {
  for (let after: string | undefined; ;) {
    const options = { ...PLAIN_READ, revision, holdsHistory: true, ...(after && { after }) };
    const page = ask({ type: 'read', range: ALL_KEYS, options }, OPERATION);
    const { ordered, more } = await page.catch((error) => Promise.reject(heldErrorOf(error)));
    const versions = ordered.results[0]?.versions ?? [];
    yield* versions;
    if (!more) return;
    after = versions.at(-1)?.key;
  }
}

async function* leasesOf(ask: Ask): AsyncGenerator<LeaseStatus> {
  for (let after: LeaseId = 0; ;) {
    const { ordered, more } = await ask({ type: 'leases', after }, OPERATION);
    for (const status of ordered.leases) {
      if (status.ttlMs > 0) yield status;
      else {
        // The lease is lost. This fails with its name, unless it was repaired or revoked since.
        const asked = { type: 'timeToLive', lease: status.lease, withKeys: false } as const;
        yield* (await ask(asked, OPERATION)).ordered.leases.filter(({ ttlMs }) => ttlMs > 0);
      }
    }
    if (!more) return;
    after = ordered.leases.at(-1)!.lease;
  }
}

function padded(end: BackupEnd, writer: BlockWriter): BackupEnd {
  const least = writer.bytesWith({ end: { ...end, padding: Buffer.alloc(LEAST_PADDING_BYTES) } });
  const more = (SECTOR_BYTES + HASH_BYTES - (least % SECTOR_BYTES)) % SECTOR_BYTES;
  return { ...end, padding: Buffer.alloc(LEAST_PADDING_BYTES + more) };
}
