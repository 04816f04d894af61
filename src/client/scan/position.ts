import { Code } from '../../core/common/codes.js';
import type { Key } from '../../core/common/ids.js';
import type { KeyRange, Revision } from '../../core/common/ordered.js';
import { KvsError } from '../../runtime/kvs-error.js';
import type { ScanOptions } from '../api/entries.js';
import type { AtRevision } from '../api/ordered.js';
import { TokenScope } from '../token-scope.js';

/** Origin, forward or reverse, the last key in base64url, and the revision: 0 for hashed keys. */
export const CURSOR = /^[\w-]*:\d{1,5}:([fr])\.([\w-]{2,})\.(\d{1,15})$/;
const HINT = 'pass the cursor unchanged, with the same scan options, or scan without a cursor';

/** What a scan still has to read, in a namespace of any kind. */
export class ScanPosition {
  readonly isReverse: boolean;
  readonly keysOnly: boolean;
  /** 0 for hashed keys, and while the server has not chosen it. */
  revision: Revision;
  /** Number of records that the limit still allows. */
  left: number;
  /** False when the range is known to have no more records. */
  hasMore = true;
  private readonly firstCursor: string;

  /** Throws if the cursor does not fit the scan. */
  constructor(
    public range: KeyRange,
    options: ScanOptions & AtRevision,
    isOrdered: boolean,
    private readonly origin: TokenScope,
  ) {
    this.isReverse = options.reverse ?? false;
    this.keysOnly = options.keysOnly ?? false;
    this.revision = options.at ?? 0;
    this.left = options.limit ?? Number.MAX_SAFE_INTEGER;
    this.firstCursor = options.cursor ?? '';
    if (this.firstCursor !== '') this.resume(isOrdered);
  }

  get isDone(): boolean {
    return this.left === 0 || !this.hasMore;
  }

  /** Removes a key from the range, with all that come before it in the order of the scan. */
  pass(key: Key): void {
    const { start, end } = this.range;
    if (this.isReverse) {
      if (end === '' || key < end) this.range = { start, end: key };
    } else if (key >= start) this.range = { start: `${key}\0`, end };
  }

  cursorAfter(key: Key): string {
    const name = Buffer.from(key, 'latin1').toString('base64url');
    return this.origin.at(`${this.isReverse ? 'r' : 'f'}.${name}.${this.revision}`);
  }

  private resume(isOrdered: boolean): void {
    const [, direction, key, digits] = CURSOR.exec(this.firstCursor) ?? [];
    const revision = Number(digits);
    if (key === undefined) throw wrongCursor('is not one that a scan returned');
    TokenScope.split(this.firstCursor)?.origin.assertEquals(this.origin, 'the cursor', HINT);
    if ((direction === 'r') !== this.isReverse) {
      throw wrongCursor('belongs to a scan in the other direction');
    }
    if (revision > 0 !== isOrdered) throw wrongCursor('belongs to another namespace');
    if (this.revision > 0 && this.revision !== revision) {
      throw wrongCursor(`belongs to a scan at revision ${revision}, not ${this.revision}`);
    }
    this.revision = revision;
    this.pass(Buffer.from(key, 'base64url').toString('latin1'));
  }
}

function wrongCursor(problem: string): KvsError {
  return KvsError.ofCode(Code.Invalid, `the cursor ${problem}`, HINT);
}
