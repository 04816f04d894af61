// A model of disks that return older, on three servers. `model.ts` shows that commits and failovers
// are safe, so each is one step here. In return, any servers may go back to any prefix of their
// logs, the view leader may restart, and it may take any replica out at any time.
//
// Not modelled: the time until a commit is noted on disk, splits, and service without a view leader.

export type Rule = 'mark' | 'stored mark' | 'sound replica' | 'kept copy';

const NAMES = ['A', 'B', 'C'] as const;
type Name = (typeof NAMES)[number];
const WRITES = 3;
const RESTORES = 3;

interface Server {
  /** One digit for each write, which is its number. */
  readonly log: string;
  /** The mark in the view with which it registered; null once it has compared its log. */
  readonly mark: string | null;
}

interface State {
  readonly servers: Readonly<Record<Name, Server>>;
  readonly replicas: readonly Name[];
  /** The view leader's mark, and the one in its view store. */
  readonly mark: string;
  readonly stored: string;
  readonly writes: number;
  readonly restores: number;
}

/** `isFault`: the step may destroy data. */
type Step = readonly [description: string, next: State, isFault?: boolean];

function changed(state: State, name: Name, change: Partial<Server>): State {
  return { ...state, servers: { ...state.servers, [name]: { ...state.servers[name], ...change } } };
}

/** A later write has a later ballot or sequence. */
function isLater(one: string, other: string): boolean {
  return (one.at(-1) ?? '') > (other.at(-1) ?? '');
}

function serves({ replicas, servers }: State): boolean {
  return replicas.every((one) => servers[one].mark === null);
}

function isOutdated({ servers }: State, name: Name): boolean {
  return !servers[name].log.startsWith(servers[name].mark ?? '');
}

function* faultSteps(state: State, without?: Rule): Generator<Step> {
  yield ['the view leader restarts', { ...state, mark: state.stored }];
  for (const name of state.restores < RESTORES ? NAMES : []) {
    const { log } = state.servers[name];
    const stored = without === 'stored mark' ? state.stored : state.mark;
    for (let end = 0; end <= log.length; end += 1) {
      const mark = without === 'mark' ? '' : stored;
      const next = changed(state, name, { log: log.slice(0, end), mark });
      const restores = state.restores + 1;
      yield [`${name} restarts with "${log.slice(0, end)}"`, { ...next, stored, restores }, true];
    }
  }
}

function* viewLeaderSteps(state: State, without?: Rule): Generator<Step> {
  const { replicas, servers } = state;
  for (const name of replicas.length > 1 ? replicas : []) {
    const rest = replicas.filter((one) => one !== name);
    if (without !== 'sound replica' && rest.every((one) => isOutdated(state, one))) continue;
    const stored = without === 'stored mark' ? state.stored : state.mark;
    yield [`${name} is taken out`, { ...state, replicas: rest, stored }];
  }
  const { log } = servers[replicas[0]!];
  if (serves(state) && isLater(log, state.mark))
    yield [`${log} is reported`, { ...state, mark: log }];
}

function* serverSteps(state: State, without?: Rule): Generator<Step> {
  const { replicas, servers, writes } = state;
  const setAll = (log: string): State =>
    replicas.reduce((next, one) => changed(next, one, { log, mark: null }), state);
  if (!serves(state)) {
    const logs = replicas.filter((one) => !isOutdated(state, one)).map((one) => servers[one].log);
    const best = logs.reduce((one, other) => (isLater(other, one) ? other : one), logs[0] ?? '');
    const reaches = replicas.every((one) => best.startsWith(servers[one].mark ?? ''));
    const continues = replicas.every((one) => best.startsWith(servers[one].log));
    if (logs.length > 0 && reaches && continues) yield [`the replicas have ${best}`, setAll(best)];
    return;
  }
  const { log } = servers[replicas[0]!];
  if (writes < WRITES) {
    yield [`write ${writes + 1}`, { ...setAll(log + (writes + 1)), writes: writes + 1 }];
  }
  for (const name of NAMES.filter((one) => !replicas.includes(one))) {
    if (without !== 'kept copy' && !log.startsWith(servers[name].log)) continue;
    const next = changed(state, name, { log, mark: null });
    yield [`${name} is copied again`, { ...next, replicas: [...replicas, name].toSorted() }];
  }
}

function violationIn(before: State, [, after, isFault]: Step): string | null {
  const held = ({ servers }: State): string => NAMES.map((one) => servers[one].log).join('');
  const hasMark = ({ replicas, servers, mark }: State): boolean =>
    replicas.some((one) => servers[one].log.startsWith(mark));
  const isRestarted = after.replicas.every((one) => after.servers[one].mark === after.mark);
  if (isFault) return null;
  if ([...held(before)].some((write) => !held(after).includes(write))) return 'a write is deleted';
  if (serves(after) && !serves(before) && !hasMark(after)) return 'an outdated copy serves';
  return isRestarted && hasMark(before) && !hasMark(after) ? 'the sound replica has left' : null;
}

/** Searches breadth first. `trace` is a shortest way to a violation, or empty if there is none. */
export function searchOutdated(without?: Rule): { trace: string[]; outcomes: string[] } {
  const server = { log: '', mark: null };
  const servers = { A: server, B: server, C: server };
  const first: State = { servers, replicas: NAMES, mark: '', stored: '', writes: 0, restores: 0 };
  const seen = new Set<string>();
  const outcomes = new Set<string>();
  const left = [{ state: first, trace: [] as string[] }];
  for (const { state, trace } of left) {
    const { log } = state.servers[state.replicas[0]!];
    const isAstray = NAMES.some((one) => !log.startsWith(state.servers[one].log));
    if (state.replicas.every((one) => isOutdated(state, one))) outcomes.add('refused');
    if (serves(state) && state.restores > 0) outcomes.add(isAstray ? 'kept' : 'served');
    for (const steps of [faultSteps, viewLeaderSteps, serverSteps]) {
      for (const step of steps(state, without)) {
        const [description, next] = step;
        const violation = violationIn(state, step);
        if (violation !== null) return { trace: [...trace, description, violation], outcomes: [] };
        const key = JSON.stringify(next);
        if (!seen.has(key)) left.push({ state: next, trace: [...trace, description] });
        seen.add(key);
      }
    }
  }
  return { trace: [], outcomes: Array.from(outcomes).toSorted() };
}
