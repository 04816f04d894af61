// The record in a view store: one line of JSON, which an operator can read, then the view in gzip.
import { Buffer } from 'node:buffer';
import { gunzipSync, gzipSync } from 'node:zlib';

import { BUILD, checkProtocol, IncompatibleBuild } from '../core/common/build.js';
import { checkFormat, FORMATS, UnknownFormat } from '../core/common/formats.js';
import { NO_RECORD, type StoreRecord } from '../core/election/record.js';
import type { Found } from '../core/election/store-link.js';
import { protocolOf, type View } from '../core/view/view.js';
import { KvsError } from '../runtime/kvs-error.js';
import { asBuffer } from '../wire/binary.js';
import { decodeView, encodeView } from '../wire/convert-view.js';
import type { StoredValue } from './port.js';

const NEWLINE = 10;
const MOST_VIEW_BYTES = 256 * 1024 * 1024;

/**
 * Size of a record from which a shared store gets no more namespaces or users. Kubernetes takes
 * 1 MiB and etcd 1.5 MiB. The rest is reserved for the changes that failures require.
 */
export const FULL_RECORD_BYTES = 640 * 1024;

/** A claim and a repeated write store the same view again. */
const packed = new WeakMap<View, Buffer>();

export function encodeRecord({ view, ...head }: StoreRecord): Buffer {
  const protocol = view === null ? undefined : protocolOf(view);
  const versions = { format: FORMATS['view store'], build: BUILD.name, protocol };
  const line = Buffer.from(`${JSON.stringify({ ...versions, ...head })}\n`);
  if (view === null) return line;
  const body = packed.getOrInsertComputed(view, () => gzipSync(encodeView(view), { level: 1 }));
  return Buffer.concat([line, body]);
}

/** Decodes the value of the store `name`. Throws KvsError, UnknownFormat or IncompatibleBuild. */
export function decodeRecord(value: StoredValue | null, name: string): Found {
  if (value === null) return { version: null, record: NO_RECORD };
  try {
    return { version: value.version, record: recordOf(asBuffer(value.bytes), name) };
  } catch (error) {
    if (error instanceof UnknownFormat || error instanceof IncompatibleBuild) throw error;
    const why =
      error instanceof SyntaxError
        ? 'it is not the configuration of a kvs cluster'
        : (error as Error).message;
    throw KvsError.ofProcess(
      'DAMAGED',
      `the value in ${name} cannot be read: ${why}; nothing was changed`,
      'check --view-store; if the value is damaged, name an empty store and start with --recover',
      error,
    );
  }
}

function recordOf(bytes: Buffer, name: string): StoreRecord {
  const end = bytes.indexOf(NEWLINE) + 1;
  const { format, build, protocol, ...head } = JSON.parse(bytes.toString('utf8', 0, end));
  if (typeof format !== 'number') throw new Error('it is not the configuration of a kvs cluster');
  // A view leader that lacks the version would drop fields of the view when it writes the next one.
  if (typeof protocol === 'number') checkProtocol(name, String(build), protocol);
  checkFormat('view store', name, format);
  for (const [field, usual] of Object.entries(NO_RECORD)) {
    const isFit =
      typeof head[field] === typeof usual && Array.isArray(head[field]) === Array.isArray(usual);
    if (!isFit && field !== 'view') throw new Error(`its field ${field} is malformed`);
  }
  if (end === bytes.length) return { ...head, view: null };
  const body = bytes.subarray(end);
  const view = decodeView(gunzipSync(body, { maxOutputLength: MOST_VIEW_BYTES }));
  packed.set(view, body);
  return { ...head, view };
}
