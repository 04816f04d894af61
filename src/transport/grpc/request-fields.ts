import type { Buffer } from 'node:buffer';
import { unescape } from 'node:querystring';

import { encodeFields, type HeaderField, type HeaderFields, valueOf } from '../http2/hpack.js';
import type { Credentials } from '../security/credentials.js';
import { buildField } from './build-field.js';
import { CallError, CLUSTER_FIELD, CODE_FIELD, LEADER_FIELD, STATUS } from './call-error.js';

/** Largest number in the field `grpc-timeout`. */
const LONGEST_MS = 99_999_999;

/** Encodes the head of a request. `clusterId`: the cluster that it is meant for; '': any. */
export function requestBlock(
  { address, path, clusterId }: { address: string; path: string; clusterId: string },
  credentials: Credentials,
  more: readonly HeaderField[] = [],
): Buffer {
  return encodeFields([
    [':method', 'POST'],
    [':scheme', credentials.name === '' ? 'http' : 'https'],
    [':path', path],
    [':authority', address],
    ['te', 'trailers'],
    ['content-type', 'application/grpc'],
    ...callerFields(clusterId, credentials),
    ...more,
  ]);
}

/** Returns the metadata with the caller's build, its token, and the cluster that it means. */
export function callerFields(clusterId: string, { authorization }: Credentials): HeaderField[] {
  const fields = [buildField()];
  if (authorization !== '') fields.push(['authorization', authorization]);
  if (clusterId !== '') fields.push([CLUSTER_FIELD, clusterId]);
  return fields;
}

/** Returns the metadata with the time that a call has left; none if that is too long for it. */
export function timeoutFields(leftMs: number): HeaderField[] {
  return leftMs <= LONGEST_MS ? [['grpc-timeout', `${Math.ceil(leftMs)}m`]] : [];
}

/**
 * Returns the status with which these fields end an answer, which may be OK; null if the answer
 * continues. `last`: they are the last ones of the stream.
 */
export function endIn(fields: HeaderFields, last: boolean): CallError | null {
  const text = (name: string): string => valueOf(fields, name) ?? '';
  const [http, status] = [text(':status'), text('grpc-status')];
  if (status === '' && http !== '' && http !== '200') {
    // A proxy answers with 5xx for a process that it cannot reach.
    const code = http.startsWith('4') ? STATUS.UNIMPLEMENTED : STATUS.UNAVAILABLE;
    return new CallError(code, `HTTP status code ${http}`);
  }
  if (!last) return null;
  const code = /^\d{1,2}$/.test(status) ? Number(status) : STATUS.UNKNOWN;
  const details = unescape(text('grpc-message')) || 'the server closed the stream';
  return new CallError(code, details, text(CODE_FIELD), text(LEADER_FIELD));
}
