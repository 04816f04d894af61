// Every public operation, on every kind of namespace, meets every event: see `table.ts`.
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';

import { KvsError } from '../../../src/client/index.js';
import { ETCD_METHODS } from '../../../src/server/etcd/methods.js';
import { publicMethods } from '../../support/public-api.js';
import { CASES as LIBRARY_CASES, needsAdministrator } from './cases.js';
import { ETCD_CASES } from './etcd-cases.js';
import { type Connection, type Role, Stage } from './stage.js';
import { type EventName, EVENTS, type Row, ROWS, WITHOUT_ROW } from './table.js';

jest.setTimeout(240_000);

const CASES = { ...LIBRARY_CASES, ...ETCD_CASES };
/** A case that has not ended this long after its event has the result `HANGS`, ms. */
const HANGS_MS = 45_000;
/** In these events every case runs twice: it continues during the event, and after it. */
const LASTING: ReadonlySet<EventName> = new Set(['clean restart', 'primary killed', 'data moved']);

/** One run of a row. */
interface Cell extends Row {
  readonly when: 'during' | 'after';
  readonly own: string;
}

const directory = mkdtempSync(join(tmpdir(), 'kvs-combinations-'));
const stage = new Stage(directory);

beforeAll(() => stage.start());

afterAll(async () => {
  await stage.stop();
  rmSync(directory, { recursive: true, force: true });
});

test('every public operation has a row, and every row has a case', () => {
  const source = (path: string): string =>
    fileURLToPath(new URL(`../../../src/${path}`, import.meta.url));
  const covered = new Set([
    ...ROWS.map(({ name }) => name.split('/')[0]),
    ...Object.keys(WITHOUT_ROW),
  ]);
  const missing = publicMethods(source('client/index.ts'), source('tsconfig.json'))
    .map(({ owner, name }) => (owner === null ? name : `${owner}.${name}`))
    .filter((name) => !covered.has(name) && !/\.(json|text|bytes)$/.test(name));
  const ofEtcd = ETCD_METHODS.filter(({ needsStore }) => needsStore)
    .map(({ path }) => path.replace(/.*\//, 'etcd.'))
    .filter((name) => !covered.has(name));
  expect([...missing, ...ofEtcd]).toEqual([]);
  expect(new Set(ROWS.map(({ name }) => name))).toEqual(new Set(Object.keys(CASES)));
});

test.each(EVENTS)('%s: each operation has the result of the table', async (event) => {
  const prefix = `e${EVENTS.indexOf(event)}-`;
  const cells = ROWS.flatMap((row, at): Cell[] => {
    // Calls to the view leader do not wait for it to return.
    const asksViewLeader = needsAdministrator(row.name) || row.name === 'Admin.status';
    // The timeout of etcd's API is fixed, and shorter than an event on a busy machine.
    const isTwice = LASTING.has(event) && !asksViewLeader && !(row.name in ETCD_CASES);
    const times = isTwice ? (['during', 'after'] as const) : (['after'] as const);
    return times.map((when) => ({ ...row, when, own: `${prefix}${at}-${when}` }));
  });
  await stage.reset();
  await writeKeys(cells);

  const run = new Run(event, {
    user: await stage.open('user'),
    operator: await stage.open('operator'),
  });
  // After the handles are bound, so that the servers refuse, and not already the library.
  if (event === 'no permission') await stage.revoke();
  const results = await run.begin(cells);
  await stage.cause(event, () => run.resume('during'));
  // The new namespaces get the same keys, so a request that reaches them would succeed.
  if (event === 'cluster replaced') await writeKeys(cells);
  if (event === 'namespace recreated')
    await writeKeys(cells.filter(({ kind }) => kind !== 'plain'));
  const before = await stage.dump(prefix);
  run.resume('after');
  const seen = await run.end(results);
  const after = await stage.dump(prefix);

  const wrong = cells.flatMap((cell, at) => {
    const expected = cell.expected[event];
    const keys = (all: string[]): string =>
      all.filter((one) => one.includes(` ${cell.own}/`)).join();
    const title = `${cell.name} (${cell.kind}, ${cell.when})`;
    if (seen[at]!.split(':')[0] !== expected) return [`${title}: not ${expected}, but ${seen[at]}`];
    const isKept = expected === 'OK' || cell.when === 'during' || keys(before) === keys(after);
    return isKept ? [] : [`${title}: was refused, but changed its keys to ${keys(after)}`];
  });
  expect(wrong).toEqual([]);
});

async function writeKeys(cells: readonly Cell[]): Promise<void> {
  for (const kind of new Set(cells.map((cell) => cell.kind))) {
    const own = cells.filter((cell) => cell.kind === kind).map((cell) => cell.own);
    await stage.write(
      kind,
      own.flatMap(
        (one) =>
          [
            [`${one}/a`, '1'],
            [`${one}/b`, '2'],
          ] as const,
      ),
    );
  }
}

/** The cases of one event. They all run at the same time. */
class Run {
  private readonly gates = {
    during: Promise.withResolvers<void>(),
    after: Promise.withResolvers<void>(),
  };
  private readonly ending = new AbortController();
  private readonly reopened = new Map<string, Promise<Connection>>();

  constructor(
    private readonly event: EventName,
    private readonly connections: Readonly<Record<Role, Connection>>,
  ) {}

  /** Resolves when each case waits for the event or has ended. Returns their coming results. */
  async begin(cells: readonly Cell[]): Promise<Promise<string>[]> {
    const started = cells.map((cell) => {
      const arrived = Promise.withResolvers<void>();
      const result = this.resultOf(cell, arrived.resolve).finally(arrived.resolve);
      return { result, arrived: arrived.promise };
    });
    await Promise.all(started.map(({ arrived }) => arrived));
    return started.map(({ result }) => result);
  }

  resume(when: Cell['when']): void {
    this.gates[when].resolve();
  }

  async end(results: readonly Promise<string>[]): Promise<string[]> {
    const late = Promise.withResolvers<string>();
    const timer = setTimeout(() => late.resolve('HANGS'), HANGS_MS);
    const seen = await Promise.all(results.map((result) => Promise.race([result, late.promise])));
    clearTimeout(timer);
    this.ending.abort();
    return seen;
  }

  /** Returns `OK`, or the code of the error with its message. */
  private async resultOf(cell: Cell, onArrival: () => void): Promise<string> {
    const { name, kind, own, when, expected } = cell;
    const role = needsAdministrator(name) ? 'operator' : 'user';
    try {
      await CASES[name]!({
        ...this.connections[role][kind],
        name: kind,
        own,
        a: `${own}/a`,
        b: `${own}/b`,
        root: stage.root[kind],
        succeeds: expected[this.event] === 'OK',
        signal: AbortSignal.any([this.ending.signal]),
        reopen: async () => {
          // A new client would not find the namespace, so no request would reach a server.
          if (this.event.includes('permission')) return this.connections[role][kind];
          if (!this.reopened.has(role + when)) this.reopened.set(role + when, stage.open(role));
          return (await this.reopened.get(role + when)!)[kind];
        },
        event: () => {
          onArrival();
          return this.gates[when].promise;
        },
      });
      return 'OK';
    } catch (error) {
      const { name: kindOfError, message } = error as Error;
      return `${error instanceof KvsError ? error.code : kindOfError}: ${message}`;
    }
  }
}
