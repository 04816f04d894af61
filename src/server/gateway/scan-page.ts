import { leftOut, NAMED_KEYS } from '../../client/scan/hashed-pages.js';
import { Paged } from '../../client/scan/paged.js';
import type { FoundKey, Store } from '../../client/store/store.js';
import type { Key } from '../../core/common/ids.js';
import { LIMITS } from '../../core/common/limits.js';
import { plainKey } from '../../core/view/namespace.js';
import { fromBinary, toBinary } from '../../wire/binary.js';
import { recordToWire } from '../../wire/convert-operation.js';
import type { Record as WireRecord, ScanRequest, ScanResponse } from '../../wire/gen/kvs/v1/kv.js';
import { FULL_BYTES, keyRangeOf } from './requests.js';

/**
 * The cursor of a scan that has left out lost keys: that of the library, or nothing at the end of
 * the range; their number; the first of them in base64url.
 */
const AFTER_LOSS = /^([^!]*)!(\d{1,15})\.([\w-]*)$/;

/**
 * Reads a page. Like the library, a scan yields all other keys before it fails with the lost ones
 * (D7). So a program that ignores `lost_keys` does not take them for absent.
 */
export async function scanPage(store: Store, request: ScanRequest): Promise<ScanResponse> {
  const { range, reverse, keysOnly } = request;
  const [, cursor = request.cursor, before = '0', first] = AFTER_LOSS.exec(request.cursor) ?? [];
  if (first !== undefined && cursor === '') {
    throw leftOut([toBinary(Buffer.from(first, 'base64url'))], Number(before));
  }
  const limit = Math.min(request.limit || Infinity, LIMITS.scanRecords);
  const passed: Key[] = [];
  const pages = store.scan(keyRangeOf(range), { limit, reverse, keysOnly, cursor }, (key) => {
    passed.push(plainKey(key));
  });
  const scan = new Paged<FoundKey>(
    (work) => work(() => pages),
    (found) => found,
    cursor,
  );
  const records: WireRecord[] = [];
  let [bytes, last] = [0, ''];
  for await (const found of scan) {
    records.push(recordToWire(found));
    last = found.key;
    bytes += found.key.length + found.value.length;
    if (bytes >= FULL_BYTES) break;
  }
  const next = scan.cursor ?? '';
  // The next page passes those after the last record again.
  const lost = next === '' ? passed : passed.filter((key) => key < last !== reverse);
  const lostKeys = lost.slice(0, NAMED_KEYS).map((key) => fromBinary(key));
  const named = first ?? lostKeys[0]?.toString('base64url');
  const loss = named === undefined ? '' : `!${Number(before) + lost.length}.${named}`;
  return { records, cursor: next + loss, lostKeys };
}
