// Why the view leader has made an epoch, as values. `event-texts.ts` has the words.
import type { Epoch, Ordinal } from '../common/ids.js';
import type { Lag } from './problem.js';

/** Reactions to a fault of one server, which an operator should look into. */
const SERVER_FAULTS = [
  'server-crashed',
  'server-unreachable',
  'server-shut-out',
  'server-evicted',
  'server-lacks-space',
  'server-compares',
  'replicas-cut',
  'primaries-cut',
  'clock-wrong',
  'writes-kept',
] as const;

/** Steps of a rebalance that have no facts. */
const STEPS = [
  'placement-planned',
  'logs-split',
  'logs-joined',
  'logs-begun',
  'primaries-placed',
  'proposals-voided',
  'sets-changed',
] as const;

type Of<Kind extends string, Facts = unknown> = Readonly<{ kind: Kind } & Facts>;
type Server = { server: Ordinal };

export type ServerEvent =
  | Of<(typeof SERVER_FAULTS)[number], Server>
  | Of<`server-${'joined' | 'restarted' | 'readdressed' | 'back' | 'stopped'}`, Server>
  | Of<`server-${'recovered' | 'drained' | 'undrained' | 'emptied' | 'removed'}`, Server>
  | Of<`server-${'forgotten' | 'stays' | 'copies' | 'seals' | 'resumes'}`, Server>
  | Of<'writes-released' | 'writes-given-up' | 'buckets-moved', Server>
  | Of<'server-down', Server & { cause: 'unregistered' | 'crashed' | 'silent'; silentMs: number }>
  | Of<'server-slow', Server & Lag>
  | Of<'server-replaced', Server & { buckets: number }>
  | Of<'server-succeeds', Server & { peer: Ordinal }>
  | Of<'shard-joined' | 'shard-pinned', Server & { shard: number }>;

type Rebalance =
  | Of<(typeof STEPS)[number] | `rebalance-${'paused' | 'resumed' | 'cancelled'}`>
  | Of<`move-${'started' | 'finished' | 'cancelled'}`, { number: Epoch; records: number }>
  | Of<'founded', { count: number }>
  | Of<'two-copies', { copies: number; minInSync: number }>
  | Of<'holders-chosen', { servers: readonly Ordinal[] }>
  | Of<'resharded', { from: number; to: number }>
  | Of<'shard-removed', { shard: number }>
  | Of<'shards-spread' | 'bytes-balanced'>;

type Data =
  | Of<'marks-stored' | 'logs-unsealed' | 'writes-absorbed' | 'data-given-up' | 'older-copy-used'>
  | Of<'floor-lowered', { floor: number }>
  | Of<'versions-raised', { cause: 'restore' | 'report' | 'loss'; floor: number }>
  | Of<'backup-completed'>;

type Settings =
  | Of<'settings-changed', { settings: string }>
  | Of<'upgrade-finalized', { protocol: number }>
  | Of<'namespace-created' | 'namespace-deleted', { namespace: string }>
  | Of<'quota-set', { namespace: string; maxBytes: number }>
  | Of<`user-${'promoted' | 'granted' | 'revoked' | 'unbound' | 'removed'}`, { user: string }>
  | Of<'user-bound', { user: string; namespace: string }>
  // Without `token`, all tokens of the user.
  | Of<'token-created' | 'token-revoked', { user: string; token?: string }>
  | Of<'users-restored'>;

export type EpochEvent = ServerEvent | Rebalance | Data | Settings;

type Kinds = ReadonlySet<EpochEvent['kind']>;

const FAULTS: Kinds = new Set([
  ...SERVER_FAULTS,
  ...(['server-down', 'server-slow', 'floor-lowered', 'data-given-up', 'older-copy-used'] as const),
]);
const MOVING: Kinds = new Set([
  ...STEPS,
  ...(['buckets-moved', 'move-started', 'move-finished', 'move-cancelled'] as const),
]);

/** True if the event is caused by a failure, and not by a planned change. */
export function isFault(event: EpochEvent): boolean {
  return event.kind === 'server-replaced' ? event.buckets > 0 : FAULTS.has(event.kind);
}

export function isStepOfMove({ kind }: EpochEvent): boolean {
  return MOVING.has(kind);
}

/** Returns the same string for events that differ only in their server and its evidence. */
export function likenessOf(event: EpochEvent): string {
  return JSON.stringify(event, 'server' in event ? ['kind', 'peer', 'shard'] : null);
}
