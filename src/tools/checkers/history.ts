import type { Key, Version } from '../../core/common/ids.js';
import { ConditionKind, type Operation, type Result } from '../../core/common/operation.js';
import { isRead, OperationKind } from '../../core/common/operation-kinds.js';

/**
 * Outcome of an operation as its client knows it. ok: done · refused: a condition was false, so not
 * done · nothing: nothing was done · unknown: it may have taken effect, or still may
 */
export type CallOutcome = 'ok' | 'refused' | 'nothing' | 'unknown';

/** The client never received an outcome. */
export const NEVER = Infinity;

export function toBytes(text: string): Uint8Array {
  return Uint8Array.from(text, (character) => character.charCodeAt(0));
}

export function toText(bytes: Uint8Array | null): string | null {
  return bytes === null ? null : (Reflect.apply(String.fromCharCode, null, bytes) as string);
}

/** The part of an operation on one key; `value` null deletes. */
export interface Change {
  readonly key: Key;
  readonly value: string | null;
  readonly condition: ConditionKind;
  readonly ifVersion: Version;
}

/** One operation of one client, from its invocation to its outcome. */
export class Call {
  /** Order among all invocations and completions of the run. */
  completed = NEVER;
  completedMs = NEVER;
  outcome: CallOutcome = 'unknown';
  result: Result | null = null;
  /** Empty for a read. An add has the sum as its value once it is answered, before that null. */
  changes: readonly Change[];

  constructor(
    readonly client: number,
    readonly operation: Operation,
    readonly invoked: number,
    readonly invokedMs: number,
  ) {
    const { kind, key, condition, ifVersion } = operation;
    const { SetR } = OperationKind;
    const parts = kind === SetR ? (operation.writes ?? []) : [operation];
    this.changes = isRead(kind)
      ? []
      : parts.map((part) => ({
          key: part.key,
          value: kind === OperationKind.Set || kind === SetR ? toText(part.value) : null,
          condition: kind === SetR ? part.condition : condition,
          ifVersion: kind === SetR ? part.ifVersion : ifVersion,
        }));
    this.keys = operation.reads?.keys ?? (kind === SetR ? parts.map((part) => part.key) : [key]);
  }

  /** Keys that were read or written. For a scan, all keys of its page, present or not. */
  keys: readonly Key[];

  get isRead(): boolean {
    return isRead(this.operation.kind);
  }

  /** The value that an answered read of one key returned; null if the key did not exist. */
  get seen(): string | null {
    return this.sightOf(this.operation.key).value;
  }

  /** Returns what an answered read saw of a key; version 0 means absent. */
  sightOf(key: Key): { readonly value: string | null; readonly version: Version } {
    const { result, operation } = this;
    if (operation.kind === OperationKind.GetR || operation.kind === OperationKind.ScanLog) {
      const record = result?.records.find((one) => one.key === key);
      return { value: toText(record?.value ?? null), version: record?.version ?? 0 };
    }
    const value = result?.found === true ? toText(result.value) : null;
    return { value, version: value === null ? 0 : (result?.version ?? 0) };
  }

  /** Describes the call in one line. */
  describe(): string {
    const ended = this.completedMs === NEVER ? '…' : this.completedMs.toFixed(1);
    const span = `${this.invokedMs.toFixed(1)}–${ended} ms`;
    const told = `${this.outcome} (code ${this.result?.code ?? '-'})`;
    const version = this.result === null ? '' : ` version ${this.result.version}`;
    return `client ${this.client} ${span}: ${this.asked()} → ${told}${version}${this.answered()}`;
  }

  private asked(): string {
    const { kind, bucket, value: amount } = this.operation;
    if (kind === OperationKind.ScanLog) return `scan bucket ${bucket} for ${this.keys.join(' ')}`;
    if (this.isRead) return `${this.keys.length === 1 ? 'get' : 'getr'} ${this.keys.join(' ')}`;
    if (kind === OperationKind.Add) return `add ${toText(amount)} to ${this.keys.join(' ')}`;
    const parts = this.changes.map(({ key, value, condition, ifVersion }) => {
      const effect = value === null ? `delete ${key}` : `${key} = ${value}`;
      if (condition === ConditionKind.None) return effect;
      return condition === ConditionKind.IfAbsent
        ? `${effect} if absent`
        : `${effect} if version ${ifVersion}`;
    });
    return parts.length === 1 ? parts[0]! : `setr ${parts.join(', ')}`;
  }

  private answered(): string {
    if (this.outcome !== 'ok') return '';
    if (this.isRead) {
      return `: ${this.keys.map((key) => this.sightOf(key).value ?? 'absent').join(' · ')}`;
    }
    if (this.operation.kind === OperationKind.Add) return `: ${this.changes[0]!.value}`;
    if (this.operation.kind !== OperationKind.Delete) return '';
    return this.result?.found === true ? ' found' : ' not found';
  }
}

/** All operations of the clients and their outcomes, in order. */
export class History {
  readonly calls: Call[] = [];
  private order = 0;

  begin(client: number, operation: Operation, nowMs: number): Call {
    const call = new Call(client, operation, this.order++, nowMs);
    this.calls.push(call);
    return call;
  }

  finish(call: Call, outcome: CallOutcome, result: Result | null, nowMs: number): void {
    call.outcome = outcome;
    call.result = result;
    call.completedMs = nowMs;
    if (outcome === 'ok' && call.operation.kind === OperationKind.Add) {
      const value = toText(result?.value ?? null);
      call.changes = call.changes.map((change) => ({ ...change, value }));
    }
    // A page whose records have all expired ends at an unknown key.
    const last = result?.more === true ? result.passed || result.records.at(-1)?.key : undefined;
    if (outcome === 'ok' && result?.more === true && last === undefined) call.keys = [];
    if (last !== undefined) {
      const { isReverse } = call.operation;
      call.keys = call.keys.filter((key) => (isReverse ? key >= last : key <= last));
    }
    // Never completed if the outcome is unknown, because it may take effect at any later time.
    if (outcome !== 'unknown') call.completed = this.order++;
  }

  /** Returns a new place in the order of all invocations and completions. */
  mark(): number {
    return this.order++;
  }

  /** Returns the operations that touch a key, in the order of their invocation. */
  of(key: Key): Call[] {
    return this.calls.filter((call) => call.keys.includes(key));
  }

  keys(): Key[] {
    return Array.from(new Set(this.calls.flatMap((call) => call.keys))).toSorted();
  }
}

/** A broken promise. */
export interface Violation {
  /** As numbered in docs/promises.md: D1, V2 … */
  readonly promise: string;
  readonly what: string;
  /** Keys whose history is printed. */
  readonly keys: readonly Key[];
  /** Position of the violation in the history, virtual ms. */
  readonly aroundMs?: number;
}
