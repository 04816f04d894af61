import type { BucketId, LogId } from '../common/ids.js';
import { originsOf } from './lineage.js';
import { inheritedRows } from '../protocol/request-results.js';
import { joined, termOf } from '../view/terms.js';
import { type KeySpace, ReplicaState } from './replica-state.js';

/**
 * Makes the replica of a log whose buckets come from split or merged logs, with all their entries
 * committed. Every replica has the same End entries, so all make the same state, and nothing is
 * sent.
 *
 * The new log continues from the highest sequence, ballot and version. Its clock is the earliest of
 * the former ones: a lease may live longer after logs with different clocks were merged, but never
 * expires early. A partial copy continues at the first cursor of the former ones.
 */
export function successorOf(
  log: LogId,
  buckets: readonly BucketId[],
  former: readonly ReplicaState[],
  keySpace: KeySpace,
  now: number,
): ReplicaState {
  const metas = former.map((state) => state.meta());
  const highest = (of: (meta: (typeof metas)[0]) => number): number => Math.max(...metas.map(of));
  const clockMs = Math.min(...metas.map((meta) => meta.clockMs));
  const tables = metas.map((meta) => ({ clockMs: meta.clockMs, rows: meta.dedup }));
  const state = new ReplicaState(log, buckets, keySpace);
  const [sequence, ballot] = [highest((meta) => meta.sequence), highest((meta) => meta.ballot)];
  state.load({
    buckets,
    sequence,
    ballot,
    terms: [...joined(former.map(({ terms }) => terms.all)), termOf(log, ballot, sequence)],
    version: highest(({ version }) => version),
    clockMs,
    life: 0,
    ...(former.some((one) => one.expiresInDefault) && { expiresInDefault: true }),
    dedup: inheritedRows(new Set(buckets), tables, clockMs),
    intents: [],
    decisions: [],
    origins: originsOf(buckets, former),
    causal: null,
  });
  state.clock.set(Math.min(...former.map(({ clock }) => clock.at(now))), now);
  // The primary keeps its ballot, because the next one belongs to its next incarnation.
  state.promised = Math.max(1, ...former.map(({ promised }) => promised)) - 1;
  state.verified = former.every(({ verified }) => verified);
  state.exact = former.every(({ exact }) => exact);
  state.cursor = former.flatMap(({ cursor }) => cursor ?? []).toSorted()[0] ?? null;
  // After a restart, only a copy with a life counts as not exact.
  if (state.isPartial) state.life = highest(({ life }) => life);
  state.blurredUpTo = state.last;
  return state;
}
