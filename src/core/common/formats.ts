/**
 * The newest format of each kind of stored data. A new layout or a new meaning needs the next
 * number, and a new protocol version: see docs/internals/versions.md.
 */
export const FORMATS = {
  /**
   * In the file `identity`. It also covers the rows of the state engine, and each key's bucket.
   * From 21 on, the log may have the record `committed`, entries may have the sums and checked
   * keys of a `setr`, and the results kept for retries may have its sums.
   */
  'data directory': 21,
  /** In the header of each segment. It also covers the records, entries and views in the log. */
  log: 4,
  /** In the first line of the stored value. */
  'view store': 2,
  /** In the first block of the file: see `backup.proto`. */
  backup: 6,
} as const;

/**
 * The format of data directories under protocol version 1. It has the layout of format 21, but
 * builds with and without hash tags have written it, so it does not determine the bucket of a key.
 */
export const FORMER_DIRECTORY_FORMAT = 20;

export type StoredKind = keyof typeof FORMATS;

/** Stored data was written by another version of kvs. It was neither read nor changed. */
export class UnknownFormat extends Error {
  override readonly name = 'UnknownFormat';
  readonly code = 'UNKNOWN_FORMAT';
  readonly hint: string;

  /** `place`: a path or URL. `found`: null if the data has no format number. */
  constructor(kind: StoredKind, place: string, found: number | null) {
    const format = found === null ? `an unknown ${kind} format` : `${kind} format ${found}`;
    const known = readableFormats(kind).join(' and ');
    super(`${place} has ${format}, and this kvs reads only ${known}; nothing was changed`);
    this.hint =
      kind === 'backup'
        ? 'use the version of kvs that wrote it'
        : 'start the version of kvs that wrote it, or restore a backup into a new cluster';
  }
}

function readableFormats(kind: StoredKind): number[] {
  return kind === 'data directory' ? [FORMER_DIRECTORY_FORMAT, FORMATS[kind]] : [FORMATS[kind]];
}

/** Throws UnknownFormat unless this build reads that format. */
export function checkFormat(kind: StoredKind, place: string, found: number): void {
  if (!readableFormats(kind).includes(found)) throw new UnknownFormat(kind, place, found);
}
