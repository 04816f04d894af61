/**
 * The format of each kind of stored data. No other one is read. A new format needs a new protocol
 * version: see docs/internals/versions.md.
 */
export const FORMATS = {
  /** In the file `identity`. It also covers the rows of the state engine. */
  'data directory': 20,
  /** In the header of each segment. It also covers the records, entries and views in the log. */
  log: 4,
  /** In the first line of the stored value. */
  'view store': 2,
  /** In the first block of the file: see `backup.proto`. */
  backup: 6,
} as const;

export type StoredKind = keyof typeof FORMATS;

/** Stored data was written by another version of kvs. It was neither read nor changed. */
export class UnknownFormat extends Error {
  override readonly name = 'UnknownFormat';
  readonly code = 'UNKNOWN_FORMAT';
  readonly hint: string;

  /** `place`: a path or URL. `found`: null if the data has no format number. */
  constructor(kind: StoredKind, place: string, found: number | null) {
    const format = found === null ? `an unknown ${kind} format` : `${kind} format ${found}`;
    super(`${place} has ${format}, and this kvs reads only ${FORMATS[kind]}; nothing was changed`);
    this.hint =
      kind === 'backup'
        ? 'use the version of kvs that wrote it'
        : 'start the version of kvs that wrote it, or restore a backup into a new cluster';
  }
}

/** Throws UnknownFormat unless `found` is the format of that kind. */
export function checkFormat(kind: StoredKind, place: string, found: number): void {
  if (found !== FORMATS[kind]) throw new UnknownFormat(kind, place, found);
}
