import type { Key, Version } from '../../core/common/ids.js';
import type { Revision } from '../../core/common/ordered.js';
import type { State } from './ordered-model.js';

/** A write that the store accepted while its client named a lock. */
interface Accepted {
  readonly client: string;
  readonly lock: Key;
  /** Number of the holder: that of the transaction in which it took the lock. */
  readonly token: Revision;
  /** Version that the write gave to the key. */
  readonly version: Version;
  readonly begunMs: number;
  /** Newest transaction that any client had seen when the write began. */
  readonly floor: Revision;
}

/** The writes and reads of one hashed key that is only written under a lock (L1, D2). */
export class LockedWrites {
  private readonly accepted: Accepted[] = [];
  private readonly lost: string[] = [];
  /** When each holder knew that it had the lock. */
  private readonly holders = new Map<Revision, number>();

  took(token: Revision, nowMs: number): void {
    this.holders.set(token, nowMs);
  }

  wrote(write: Accepted): void {
    this.accepted.push(write);
  }

  /** Newest version that a client knows to be written. */
  get newest(): Version {
    return Math.max(0, ...this.accepted.map(({ version }) => version));
  }

  /** `floor`: `newest` when the read began. */
  read(client: string, floor: Version, version: Version): void {
    if (version >= floor) return;
    this.lost.push(`${client}: version ${floor} was acknowledged, and ${version} was read later`);
  }

  /** Checks that the writes which began after a transaction had their lock in its state. */
  judgeAt(revision: Revision, state: State): void {
    for (const { client, lock, token, version, floor } of this.accepted) {
      if (floor !== revision || state.get(lock)?.created === token) continue;
      this.lost.push(`${client}: holder ${token} began version ${version} after it lost the lock`);
    }
  }

  /** Returns a sentence for each write of a holder that had lost the lock. */
  judge(): string[] {
    const wrong = [...this.lost];
    let newest: Revision = 0;
    for (const write of this.accepted.toSorted((a, b) => a.version - b.version)) {
      const { client, token, version, begunMs } = write;
      if (token < newest) {
        wrong.push(`${client}: version ${version} is of holder ${token}, after one of ${newest}`);
      }
      newest = Math.max(newest, token);
      const next = Array.from(this.holders).find(([other, ms]) => other > token && ms < begunMs);
      if (next === undefined) continue;
      wrong.push(
        `${client}: holder ${token} began version ${version} when ${next[0]} had the lock`,
      );
    }
    return wrong;
  }
}
