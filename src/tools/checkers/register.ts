import { fromDecimal } from '../../core/common/decimal.js';
import type { Key, Version } from '../../core/common/ids.js';
import { ConditionKind } from '../../core/common/operation.js';
import { OperationKind } from '../../core/common/operation-kinds.js';
import type { Call, Change, History, Violation } from './history.js';
import { linearize, type Step, type Verdict } from './linearizability.js';

/** The state of one key: its value (null: absent), and the newest version known to precede. */
interface Cell {
  readonly value: string | null;
  readonly newest: Version;
}

type Cells = readonly Cell[];

/** Stands for all values without a known version that no read returned. */
const UNSEEN = '?';

/** The version of each value, as reported by answers and reads. */
class Versions {
  readonly conflicts: Violation[] = [];
  private readonly byValue = new Map<string, Version>();

  constructor(calls: readonly Call[]) {
    for (const call of calls) {
      if (call.outcome !== 'ok' || call.result === null) continue;
      const { version } = call.result;
      if (call.isRead) {
        for (const key of call.keys) {
          const sight = call.sightOf(key);
          if (sight.value !== null) this.learn(key, sight.value, sight.version);
        }
        continue;
      }
      for (const { key, value } of call.changes) {
        if (value !== null) this.learn(key, value, version);
      }
    }
  }

  /** Returns undefined if no answer or read had the version. */
  of(key: Key, value: string): Version | undefined {
    return this.byValue.get(`${key}=${value}`);
  }

  private learn(key: Key, value: string, version: Version): void {
    const known = this.of(key, value);
    this.byValue.set(`${key}=${value}`, version);
    if (known === undefined || known === version) return;
    const what = `${key} = ${value} was seen with version ${known} and with version ${version}`;
    this.conflicts.push({ promise: 'D4', what: `${what}: it took effect twice`, keys: [key] });
  }
}

/** Converts `calls` into steps on `keys`, which are the whole state. */
function stepsOf(calls: readonly Call[], keys: readonly Key[], versions: Versions): Step<Cells>[] {
  const places = new Map(keys.map((key, place) => [key, place]));
  const holds = (change: Change, cell: Cell): boolean => {
    if (change.condition === ConditionKind.None) return true;
    if (change.condition === ConditionKind.IfAbsent || change.ifVersion === 0) {
      return cell.value === null;
    }
    return cell.value !== null && versions.of(change.key, cell.value) === change.ifVersion;
  };
  const write = (change: Change, cell: Cell, told: Version): Cell | null => {
    const { key, value } = change;
    const version = (value === null ? undefined : versions.of(key, value)) ?? told;
    if (version > 0 && version <= cell.newest) return null;
    const shown = value !== null && version === 0 ? UNSEEN : value;
    return { value: shown, newest: Math.max(version, cell.newest) };
  };
  return calls.flatMap((call): Step<Cells>[] => {
    const { invoked, completed, outcome, changes } = call;
    if (outcome === 'nothing' || (call.isRead && outcome !== 'ok')) return [];
    const mine = changes.filter(({ key }) => places.has(key));
    const cellOf = (cells: Cells, key: Key): Cell => cells[places.get(key)!]!;
    const allHold = (cells: Cells): boolean =>
      mine.every((change) => holds(change, cellOf(cells, change.key)));
    if (call.isRead) {
      const read = call.keys.filter((key) => places.has(key));
      const sights = read.map((key) => [key, call.sightOf(key).value] as const);
      const same = (cells: Cells): boolean =>
        sights.every(([key, value]) => cellOf(cells, key).value === value);
      return [{ invoked, completed, apply: (cells) => (same(cells) ? cells : null) }];
    }
    if (outcome === 'refused') {
      // The refusal may be due to another key of the transaction.
      if (mine.length < changes.length) return [];
      return [{ invoked, completed, apply: (cells) => (allHold(cells) ? null : cells) }];
    }
    const told = outcome === 'ok' ? (call.result?.version ?? 0) : 0;
    if (call.operation.kind === OperationKind.Add) {
      const [change] = mine;
      if (change === undefined) return [];
      const amount = fromDecimal(call.operation.value) ?? 0;
      const place = places.get(change.key)!;
      const apply = (cells: Cells): Cells | null => {
        const cell = cells[place]!;
        const value = String(Number(cell.value ?? 0) + amount);
        if (change.value !== null && change.value !== value) return null;
        const next = write({ ...change, value }, cell, told);
        // The value counts for later adds, also if no client received it.
        return next === null ? null : cells.with(place, { ...next, value });
      };
      return [{ invoked, completed, apply }];
    }
    const found = outcome === 'ok' ? call.result?.found : undefined;
    const apply = (cells: Cells): Cells | null => {
      if (!allHold(cells)) return null;
      if (call.operation.kind === OperationKind.Delete) {
        const { value } = cellOf(cells, call.operation.key);
        if (found !== undefined && found !== (value !== null)) return null;
        if (value === null) return cells;
      }
      const next = cells.slice();
      for (const change of mine) {
        const cell = write(change, cellOf(cells, change.key), told);
        if (cell === null) return null;
        next[places.get(change.key)!] = cell;
      }
      return next;
    };
    return [{ invoked, completed, apply }];
  });
}

function nameOf(cells: Cells): string {
  return cells.map(({ value, newest }) => `${value ?? ''}@${newest}`).join('&');
}

/** Checks the operations on `keys` as operations on one object. */
export function judge(history: History, keys: readonly Key[], budget?: number): Verdict {
  const calls = history.calls.filter((call) => call.keys.some((key) => keys.includes(key)));
  const steps = stepsOf(calls, keys, new Versions(calls));
  const initial = keys.map(() => ({ value: null, newest: 0 }));
  return linearize(steps, initial, nameOf, budget);
}

/** Returns the completion times of the operations that must be explained, in order. */
function completions(history: History, keys: readonly Key[]): number[] {
  return history.calls
    .filter((call) => call.keys.some((key) => keys.includes(key)))
    .filter(({ outcome }) => outcome === 'ok' || outcome === 'refused')
    .map(({ completedMs }) => completedMs)
    .toSorted((left, right) => left - right);
}

/** The result of the checks. `undecided`: keys whose check took too long. */
export interface Judgement {
  readonly violations: Violation[];
  readonly undecided: Key[];
}

/**
 * D1: checks that operations on each key are linearizable, versions grow in their order, and a
 * value has one version. D3: checks that operations on keys joined by transactions are strictly
 * serializable.
 */
export function checkHistory(history: History, joined: readonly Key[]): Judgement {
  const violations = new Versions(history.calls).conflicts;
  const undecided: Key[] = [];
  for (const key of history.keys()) {
    const { answer, explained } = judge(history, [key]);
    if (answer === 'undecided') undecided.push(key);
    if (answer !== 'violated') continue;
    const what = `the operations on ${key} are not linearizable; ${explained} can be explained`;
    const aroundMs = completions(history, [key])[explained] ?? 0;
    violations.push({ promise: 'D1', what, keys: [key], aroundMs });
  }
  if (joined.length > 1 && violations.length === 0) {
    const { answer, explained } = judge(history, joined);
    if (answer === 'undecided') undecided.push(...joined);
    if (answer === 'violated') {
      const what = `the operations on ${joined.join(', ')} together are not serializable`;
      const aroundMs = completions(history, joined)[explained] ?? 0;
      violations.push({ promise: 'D3', what, keys: joined, aroundMs });
    }
  }
  return { violations, undecided };
}

/**
 * D2: checks that the final read returns the last acknowledged write, if no write overlapped or
 * followed it. This is part of D1, but has a clearer message.
 */
export function checkLastWrites(history: History): Violation[] {
  return history.keys().flatMap((key): Violation[] => {
    const calls = history.of(key);
    const final = calls.findLast((call) => call.isRead && call.outcome === 'ok');
    const writes = calls.filter(
      (call) => !call.isRead && call.outcome !== 'nothing' && call.outcome !== 'refused',
    );
    const last = writes.reduce<Call | null>(
      (latest, call) => (latest === null || call.completed > latest.completed ? call : latest),
      null,
    );
    if (final === undefined || last === null || last.outcome !== 'ok') return [];
    const alone = writes.every((call) => call === last || call.completed < last.invoked);
    if (!alone || last.completed > final.invoked) return [];
    const value = last.changes.find((change) => change.key === key)?.value ?? null;
    const seen = final.sightOf(key).value;
    if (seen === value) return [];
    const what = `the acknowledged write ${key} = ${value ?? 'absent'} is lost`;
    return [{ promise: 'D2', what: `${what}: it now reads ${seen ?? 'absent'}`, keys: [key] }];
  });
}
