import type { Epoch } from '../common/ids.js';
import type { View } from '../view/view.js';

/** Number of epochs whose times a record keeps. */
const EPOCHS_KEPT = 256;

/** One start of a view leader. */
export interface Candidate {
  /** Random, so that no two starts have the same. */
  readonly id: string;
  /** Its advertised address. */
  readonly address: string;
  /** Set in the claim of a process that is to recover the view, until it has. */
  readonly recovers?: true;
}

/** The value in the view store. The claim and the view are one value, so a claim fences (V1). */
export interface StoreRecord {
  /** Unique for each write, so that a read shows whether that write has taken effect. */
  readonly stamp: string;
  readonly active: Candidate | null;
  /** Grows with each claim. At least its wall-clock time, so that it outlasts a lost store. */
  readonly claim: number;
  /** Addresses of the known view leaders, with the active one. */
  readonly leaders: readonly string[];
  /** Null until the first epoch. */
  readonly view: View | null;
  /** `View.atMs` of the last epochs, newest first. They tell two views with one epoch apart. */
  readonly times: readonly number[];
  /** Evidence that the store has lost epochs; '' if there is none. Only a recovery clears it. */
  readonly loss: string;
  /** Name of the store to which the cluster has moved; '' if it is here. */
  readonly movedTo: string;
  /** Grows by a random amount with each move to another store: see `nextMoveStep`. */
  readonly moves: number;
}

/** Stands for a store without a value. */
export const NO_RECORD: StoreRecord = {
  stamp: '',
  active: null,
  claim: 0,
  leaders: [],
  view: null,
  times: [],
  loss: '',
  movedTo: '',
  moves: 0,
};

/** Returns the record with a later view. */
export function withView(record: StoreRecord, view: View): StoreRecord {
  const earlier = record.view?.epoch === view.epoch - 1 ? record.times : [];
  return { ...record, view, times: [view.atMs, ...earlier.slice(0, EPOCHS_KEPT - 1)] };
}

/** Returns the view if it is that of a founded cluster, and no epoch is known to be lost. */
export function soundView({ view, loss }: StoreRecord): View | null {
  return view !== null && view.rows.length > 0 && loss === '' ? view : null;
}

/** True if a view of the record's cluster is not in the history that the record has. */
export function lacksView({ view, times }: StoreRecord, epoch: Epoch, atMs: number): boolean {
  const age = (view?.epoch ?? 0) - epoch;
  return age < 0 || (times[age] ?? atMs) !== atMs;
}
