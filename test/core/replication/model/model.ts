// A model of one replicated log on three servers, small enough to search all of its states.
//
// The view leader may make any permitted row at any time, so every wrong verdict is included.
// Servers adopt rows late, or skip them. A server that takes no step is dead, paused or cut off.
// Messages arrive after any delay, or never. A lease lasts as long as it can: until its grantor
// has waited for the grace as a new primary.
//
// Not modelled: liveness, clock drift, splits and merges, snapshots, accepted losses, a fetch that
// stops halfway, an older disk together with learners or in a set of one, and two sealed replicas
// that serve again without the view leader.

export interface Options {
  readonly epochs: number;
  readonly hasLearners?: boolean;
  /** One server restarts once, with any prefix of its log and any earlier view. */
  readonly hasOlderDisk?: boolean;
  /** One primary seals its log and stops, and may return. The first set has two servers. */
  readonly hasSeal?: boolean;
  /** The rule that is left out. */
  readonly without?:
    | 'confirmed row'
    | 'comparison'
    | 'counted learner'
    | 'complete learner'
    | 'complete copy'
    | 'end of service'
    | 'grace before the seal'
    | 'removal of the seal';
}

const NAMES = ['A', 'B', 'C'] as const;
type Name = (typeof NAMES)[number];

/**
 * One letter for each entry, which names its ballot: `a` is epoch 0 and `c` epoch 1; `b` and `d`
 * are the same epochs after a restart of the primary.
 */
type Log = string;

interface Row {
  /** The primary is the first. */
  readonly replicas: readonly Name[];
  /** What the primary has logged, and so may still arrive. */
  readonly sent: Log;
}

/** What a primary keeps in memory. */
interface Role {
  /** Length of the log with the Begin entry; 0 before that is logged. */
  readonly begin: number;
  readonly isServing: boolean;
  readonly acknowledged: Readonly<Record<Name, number>>;
  /** The learner that commits wait for. */
  readonly learner: Name | null;
  /** Replicas that have answered the comparison, and the most complete of their logs. */
  readonly answered: readonly Name[];
  readonly best: Log;
}

interface Server extends Role {
  readonly epoch: number;
  readonly log: Log;
  /** No lease of an earlier epoch relies on this server any more. */
  readonly graceEpoch: number;
  readonly isVerified: boolean;
  /** True once no replica of its row had a newer one, since its start. */
  readonly isRowConfirmed: boolean;
}

interface Seal {
  readonly server: Name;
  readonly log: Log;
  /** The log without its last entry, if that is a Begin entry; otherwise the whole log. */
  readonly needed: Log;
  /** `reported`: on its way to the view leader. `void`: removed, or used. */
  readonly stage: 'reported' | 'stored' | 'void';
  readonly isStopped: boolean;
}

interface State {
  /** By epoch. */
  readonly rows: readonly Row[];
  readonly servers: Readonly<Record<Name, Server>>;
  readonly proposed: Name | null;
  readonly restarted: Name | null;
  readonly seal: Seal | null;
  /** The epoch in which a server resumed the sealed log, or 0. */
  readonly resumedEpoch: number;
  readonly hasWritten: boolean;
  readonly committed: Log;
  readonly hasForked: boolean;
  /** The newest epoch whose primary has served. */
  readonly servedEpoch: number;
}

type Steps = Generator<readonly [description: string, next: State]>;

const NO_ROLE: Role = {
  begin: 0,
  isServing: false,
  acknowledged: { A: 0, B: 0, C: 0 },
  learner: null,
  answered: [],
  best: 'a',
};
const SECONDARY: Server = {
  ...NO_ROLE,
  epoch: 0,
  log: 'a',
  graceEpoch: 0,
  isVerified: true,
  isRowConfirmed: true,
};
const INITIAL: State = {
  rows: [{ replicas: NAMES, sent: 'a' }],
  servers: { A: { ...SECONDARY, begin: 1, isServing: true }, B: SECONDARY, C: SECONDARY },
  proposed: null,
  restarted: null,
  seal: null,
  resumedEpoch: 0,
  hasWritten: false,
  committed: 'a',
  hasForked: false,
  servedEpoch: 0,
};
const BALLOTS = 'abcdefgh';
/** Every replica set, with each of its members as the primary. */
const SETS = 'ABC BAC CAB AB BA AC CA BC CB A B C'.split(' ').map((set) => [...set] as Name[]);

function epochOf(log: Log): number {
  return Math.floor(BALLOTS.indexOf(log.at(-1)!) / 2);
}

function moreComplete(one: Log, other: Log): Log {
  if (one.at(-1) === other.at(-1)) return one.length > other.length ? one : other;
  return one.at(-1)! > other.at(-1)! ? one : other;
}

function rowOf({ rows, servers }: State, name: Name): Row {
  return rows[servers[name].epoch]!;
}

/** The servers that the commits and the lease of a primary wait for. */
function countedBy(state: State, name: Name): Name[] {
  return rowOf(state, name)
    .replicas.slice(1)
    .concat(state.servers[name].learner ?? []);
}

function changed(state: State, name: Name, change: Partial<Server>): State {
  return { ...state, servers: { ...state.servers, [name]: { ...state.servers[name], ...change } } };
}

function appended(state: State, name: Name): State {
  const { epoch, log: before } = state.servers[name];
  const log = before + BALLOTS[2 * epoch + Number(state.restarted === name)];
  const rows = state.rows.with(epoch, { ...rowOf(state, name), sent: log });
  return { ...changed(state, name, { log }), rows };
}

function begun(state: State, name: Name, log: Log): State {
  const role = { ...NO_ROLE, begin: log.length + 1 };
  return appended(changed(state, name, { ...role, log, isVerified: true }), name);
}

function withRow(state: State, replicas: readonly Name[]): State {
  const seal =
    state.seal?.stage === 'stored' ? { ...state.seal, stage: 'void' as const } : state.seal;
  return { ...state, rows: [...state.rows, { replicas, sent: '' }], proposed: null, seal };
}

function* viewLeaderSteps(state: State, { epochs, hasOlderDisk, hasSeal }: Options): Steps {
  const { rows, servers, proposed } = state;
  if (rows.length === epochs) return;
  const present = rows.at(-1)!.replicas;
  const hasReported = (one: Name) =>
    present.includes(one) && servers[one].epoch === rows.length - 1 && servers[one].isVerified;
  for (const replicas of SETS) {
    if (!replicas.every((one) => present.includes(one) || one === proposed)) continue;
    if (replicas.length === 1 && ((hasOlderDisk && !hasSeal) || !hasReported(replicas[0]!)))
      continue;
    yield [`epoch ${rows.length} is ${replicas.join('')}`, withRow(state, replicas)];
  }
}

/** A primary reports the end of its log, and takes no further step until it returns. */
function* stopSteps(state: State, name: Name, { without }: Options): Steps {
  const { log, begin, isServing } = state.servers[name];
  if (state.seal !== null || begin === 0) return;
  if (!isServing && without !== 'grace before the seal') return;
  const needed = log.length === begin ? log.slice(0, -1) : log;
  const isStopped = without !== 'end of service';
  const seal = { server: name, log, needed, stage: 'reported', isStopped } as const;
  yield [`${name} seals ${log}`, { ...changed(state, name, isStopped ? NO_ROLE : {}), seal }];
}

function* sealSteps(state: State, { epochs, without }: Options): Steps {
  const { rows, servers, seal } = state;
  if (seal === null) return;
  const epoch = rows.length - 1;
  const { replicas } = rows[epoch]!;
  const { server } = seal;
  if (seal.isStopped) {
    const stage = without === 'removal of the seal' ? seal.stage : 'void';
    const back = { ...state, seal: { ...seal, stage, isStopped: false } };
    yield [`${server} registers again`, changed(back, server, { epoch, isVerified: false })];
  }
  if (seal.stage === 'reported' && replicas[0] === server && servers[server].epoch === epoch) {
    // The seal brings a new bucket epoch, in which the entries that were sent before are refused.
    const fenced = rows.with(epoch, { replicas, sent: '' });
    yield ['the seal is stored', { ...state, rows: fenced, seal: { ...seal, stage: 'stored' } }];
  }
  if (seal.stage !== 'stored' || rows.length === epochs) return;
  for (const one of replicas.length > 1 ? replicas : NAMES) {
    const { log, epoch: reported } = servers[one];
    if (one === server || reported !== epoch) continue;
    const isComplete = log === seal.log || log === seal.needed;
    if (!isComplete && without !== 'complete copy') continue;
    const next = { ...withRow(state, [one]), resumedEpoch: epoch + 1 };
    yield [`${one} resumes ${log}`, isComplete ? changed(next, one, { log: seal.log }) : next];
  }
}

function* viewSteps(state: State, name: Name): Steps {
  const { epoch, log, isVerified, isRowConfirmed } = state.servers[name];
  for (let later = epoch + 1; later < state.rows.length; later += 1) {
    const next = changed(state, name, { ...NO_ROLE, epoch: later });
    const begins = isVerified && rowOf(next, name).replicas[0] === name;
    yield [`${name} adopts epoch ${later}`, begins ? begun(next, name, log) : next];
  }
  // A registration brings the newest row, for which this holds as well.
  if (
    !isRowConfirmed &&
    rowOf(state, name).replicas.every((one) => state.servers[one].epoch <= epoch)
  ) {
    yield [`${name} finds no newer row`, changed(state, name, { isRowConfirmed: true })];
  }
}

/** A restarted primary takes the most complete log of its row. */
function* comparisonSteps(state: State, name: Name, { without }: Options): Steps {
  const { epoch, log, answered, best } = state.servers[name];
  const missing = countedBy(state, name).filter((one) => !answered.includes(one));
  if (missing.length === 0 || without === 'comparison') {
    yield [`${name} begins`, begun(state, name, moreComplete(best, log))];
  }
  for (const from of missing) {
    const other = state.servers[from];
    if (other.epoch !== epoch) continue;
    const change = {
      answered: [...answered, from].toSorted(),
      best: moreComplete(other.log, best),
    };
    yield [`${name} reads ${other.log} from ${from}`, changed(state, name, change)];
  }
}

function* commitSteps(state: State, name: Name): Steps {
  const { epoch, log, begin, isServing, acknowledged } = state.servers[name];
  const most = Math.min(log.length, ...countedBy(state, name).map((one) => acknowledged[one]));
  for (let end = 2; end <= most; end += 1) {
    const part = log.slice(0, end);
    let next = state;
    if (end >= begin && !isServing) {
      const servedEpoch = Math.max(state.servedEpoch, epoch);
      next = { ...changed(next, name, { isServing: true, graceEpoch: epoch }), servedEpoch };
    }
    if (!state.committed.startsWith(part)) {
      next = { ...next, committed: part, hasForked: !part.startsWith(state.committed) };
    }
    if (next !== state) yield [`${name} commits ${part}`, next];
  }
}

function* servingSteps(state: State, name: Name, { epochs, hasLearners, without }: Options): Steps {
  const { epoch, log, acknowledged, learner } = state.servers[name];
  if (!state.hasWritten)
    yield [`${name} logs a write`, { ...appended(state, name), hasWritten: true }];
  const mayPropose = epoch === state.rows.length - 1 && state.rows.length < epochs;
  if (!hasLearners || learner !== null || !mayPropose) return;
  for (const one of NAMES) {
    if (rowOf(state, name).replicas.includes(one)) continue;
    if (acknowledged[one] < log.length && without !== 'complete learner') continue;
    // Counting and proposing are one step, because to count earlier only prevents commits.
    const next = without === 'counted learner' ? state : changed(state, name, { learner: one });
    yield [`${name} proposes ${one}`, { ...next, proposed: one }];
  }
}

function* followerSteps(state: State, name: Name, { hasLearners, hasSeal }: Options): Steps {
  const { epoch, log, isVerified, isRowConfirmed } = state.servers[name];
  const { replicas, sent } = rowOf(state, name);
  if (!replicas.includes(name) && !hasLearners && !hasSeal) return;
  const primary = state.servers[replicas[0]!];
  const isLed = primary.epoch === epoch && primary.begin > 0;
  if (!isVerified && !(isLed && isRowConfirmed)) return;
  for (let end = 1; end <= sent.length; end += 1) {
    const [part, longer] = [sent.slice(0, end), sent.slice(0, end + 1)];
    // After a start, a follower first fetches what is inherited or committed.
    const needsMore =
      !isVerified && (end < primary.begin - 1 || state.committed.startsWith(longer));
    // An acknowledgement covers all entries that match.
    if (longer !== part && (needsMore || log.startsWith(longer))) continue;
    const isHeld = log.startsWith(part);
    if (isVerified && isHeld && (!isLed || primary.acknowledged[name] >= end)) continue;
    const next = changed(state, name, { log: isHeld ? log : part, isVerified: true });
    const acknowledged = { ...primary.acknowledged, [name]: end };
    yield [
      `${name} acknowledges ${part}`,
      isLed ? changed(next, replicas[0]!, { acknowledged }) : next,
    ];
  }
}

function* restartSteps(state: State, name: Name, { without }: Options): Steps {
  const server = state.servers[name];
  // What is left in the streams of the former process does not count.
  const rows = state.rows.map((row) => (row.replicas[0] === name ? { ...row, sent: '' } : row));
  let stopped: State = { ...state, rows, restarted: name };
  // The server answers no beacon for a grace, in which the earlier answers of the others run out.
  for (const one of NAMES)
    stopped = changed(stopped, one, { graceEpoch: state.servers[one].epoch });
  const fresh = { ...NO_ROLE, isVerified: false, isRowConfirmed: without === 'confirmed row' };
  for (let end = 1; end <= server.log.length; end += 1) {
    const log = server.log.slice(0, end);
    for (let epoch = epochOf(log); epoch <= server.epoch; epoch += 1) {
      const graceEpoch = Math.min(server.graceEpoch, epoch);
      const next = changed(stopped, name, { ...fresh, log, epoch, graceEpoch });
      yield [`${name} restarts with ${log} in epoch ${epoch}`, next];
    }
  }
}

function* steps(state: State, options: Options): Steps {
  yield* viewLeaderSteps(state, options);
  yield* sealSteps(state, options);
  for (const name of NAMES) {
    if (state.seal?.server === name && state.seal.isStopped) continue;
    const { begin, isServing } = state.servers[name];
    yield* viewSteps(state, name);
    if (rowOf(state, name).replicas[0] !== name) yield* followerSteps(state, name, options);
    else if (begin === 0) yield* comparisonSteps(state, name, options);
    else yield* commitSteps(state, name);
    if (isServing) yield* servingSteps(state, name, options);
    if (options.hasSeal) yield* stopSteps(state, name, options);
    // The search with a seal stays small, because the disk changes only during the stop.
    const mayRestart =
      !options.hasSeal || (state.seal?.stage === 'stored' && state.seal.server !== name);
    if (options.hasOlderDisk && state.restarted === null && mayRestart) {
      yield* restartSteps(state, name, options);
    }
  }
}

/** Returns how the state breaks D1, D2 or V2, or null. */
function violationIn(state: State): string | null {
  const { rows, servers, committed, servedEpoch } = state;
  const isComplete = (one: Name): boolean => servers[one].log.startsWith(committed);
  if (state.hasForked) return 'two histories are committed';
  if (!rows.at(-1)!.replicas.some(isComplete)) return 'a committed entry is lost';
  for (const name of NAMES) {
    const { isServing, epoch } = servers[name];
    if (!isServing) continue;
    if (epoch < servedEpoch) {
      // A server that would confirm a read also grants the lease, so this covers both.
      const hasLease = countedBy(state, name).every((one) => servers[one].graceEpoch <= epoch);
      if (hasLease) return `${name} answers a stale read`;
    } else if (epochOf(committed) <= epoch && !isComplete(name)) {
      return `${name} serves without a committed entry`;
    }
  }
  return null;
}

/** Names what a state has achieved, so that no search passes by doing nothing. */
function* milestonesOf(state: State): Generator<string> {
  const { rows, committed, restarted, servers, resumedEpoch } = state;
  if (rows.length === 1 || epochOf(committed) < rows.length - 1) return;
  const { replicas } = rows.at(-1)!;
  if (resumedEpoch === rows.length - 1) yield 'resumed log';
  if (replicas[0] !== 'A') yield 'failover';
  if (replicas.length === 1) yield 'single replica';
  if (replicas.some((one) => !rows.at(-2)!.replicas.includes(one))) yield 'admission';
  if (restarted !== null && servers[restarted].isServing) yield 'restarted primary';
}

/** Leaves out the rows that no server can have again, so that equal futures share a key. */
function keyOf(state: State, { hasOlderDisk }: Options): string {
  const { rows, servers, proposed, restarted, committed } = state;
  const mayGoBack = hasOlderDisk && restarted === null;
  const oldest = mayGoBack ? 0 : Math.min(servers.A.epoch, servers.B.epoch, servers.C.epoch);
  const parts = [
    proposed,
    restarted,
    committed,
    state.servedEpoch,
    state.resumedEpoch,
    ...Object.values(state.seal ?? {}),
    +state.hasWritten,
    +state.hasForked,
  ];
  for (const { replicas, sent } of rows.slice(oldest)) parts.push(...replicas, sent);
  for (const name of NAMES) {
    const { epoch, log, graceEpoch, begin, isVerified, isRowConfirmed } = servers[name];
    const {
      isServing,
      learner,
      acknowledged: { A, B, C },
      answered,
      best,
    } = servers[name];
    parts.push(epoch, log, graceEpoch > oldest ? graceEpoch : oldest, begin, +isRowConfirmed);
    if (begin > 0) parts.push(+isServing, learner, A, B, C);
    if (!isVerified) parts.push(...answered, best);
  }
  return parts.join();
}

/** Searches breadth first. `trace` is a shortest way to a violation, or empty if there is none. */
export function search(options: Options): { trace: string[]; milestones: string[] } {
  const seen = new Set<string>();
  const milestones = new Set<string>();
  const pair = { ...INITIAL, rows: [{ replicas: ['A', 'B'] as const, sent: 'a' }] };
  const level = [{ state: options.hasSeal ? pair : INITIAL, trace: [] as string[] }];
  while (level.length > 0) {
    for (const { state, trace } of level.splice(0)) {
      for (const [description, next] of steps(state, options)) {
        const key = keyOf(next, options);
        if (seen.has(key)) continue;
        seen.add(key);
        const violation = violationIn(next);
        if (violation !== null)
          return { trace: [...trace, description, violation], milestones: [] };
        for (const milestone of milestonesOf(next)) milestones.add(milestone);
        level.push({ state: next, trace: [...trace, description] });
      }
    }
  }
  return { trace: [], milestones: Array.from(milestones).toSorted() };
}
