// Two embedded stores, and a backup of one that is restored into the other with interruptions.
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { afterAll, beforeAll, expect, jest } from '@jest/globals';

import { Backup } from '../../../src/cli/backup/backup.js';
import { verify } from '../../../src/cli/backup/contents.js';
import type { RestoreOptions } from '../../../src/cli/backup/restore-plan.js';
import { Restore } from '../../../src/cli/backup/restore.js';
import { type BackupSource, localSink, localSource } from '../../../src/cli/backup/storage.js';
import type { KvsClient } from '../../../src/client/index.js';
import { FAKE_INTERNALS, internals } from '../../../src/client/internal.js';
import { open } from '../../../src/embedded/index.js';

jest.setTimeout(300_000);

const HOUR_MS = 3_600_000;
const SPACES = {
  sessions: { ttlMs: 100 * HOUR_MS },
  carts: { kind: 'causal' },
  jobs: { kind: 'ordered' },
} as const;
export const NAMES = ['default', ...Object.keys(SPACES)];
const READS = new Set(['view', 'wholeView', 'space', 'snapshot', 'get', 'count', 'revision']);
const INTERRUPTION = new Error('interrupted');
const CALLBACKS = { interrupted: new AbortController().signal, onProgress() {}, note() {} };

const directory = mkdtempSync(join(tmpdir(), 'kvs-e2e-'));
let lost: KvsClient;
/** The store that is restored into. */
export let kvs: KvsClient;
let backup: BackupSource;
/** The newest revision of `jobs` in the backup. */
let savedRevision = 0;
/** What the lost cluster gave out after its backup, by the kind of the namespace. */
const lostVersions = new Map<string, number>();

beforeAll(async () => {
  lost = await open({ dataDir: join(directory, 'lost') });
  kvs = await open({ dataDir: join(directory, 'new') });
  const { namespaces, settings, users, tokens } = lost.admin;
  for (const [name, options] of Object.entries(SPACES)) await namespaces.create(name, options);
  for (const name of NAMES) {
    await lost.namespace(name).set('a', 'former');
    await lost.namespace(name).set('a', 'saved');
    await lost.namespace(name).set('b', 'saved', { ttlMs: HOUR_MS });
    await users.grant('ann', { namespace: name, read: true });
  }
  await lost.namespace('sessions').expire('a', null);
  const jobs = lost.namespace('jobs', { kind: 'ordered' });
  await jobs.lock('held', { ttlMs: HOUR_MS });
  await jobs.compact(3);
  savedRevision = await jobs.revision();
  await tokens.create('ann');
  await settings.change({ rebalanceRateBytes: 1e6 });
  // Each namespace is full, so it refuses writes once a restore has set its quota.
  for (const name of NAMES) await namespaces.change(name, { maxBytes: 1 });
  const file = join(directory, 'backup');
  await new Backup(lost, await localSink(file), CALLBACKS).run();
  backup = localSource(file);
  for (const [kind, version] of await nextVersions(lost)) lostVersions.set(kind, version);
  // The first request raises the floor of versions, above which ordered namespaces then begin.
  await restore({}, 1);
});

afterAll(async () => {
  await Promise.all([lost?.close(), kvs?.close()]);
  rmSync(directory, { recursive: true, force: true });
});

/** Returns the version of a new write in each namespace, and a fencing token of ordered ones. */
async function nextVersions(client: KvsClient): Promise<[string, number][]> {
  const { namespaces } = client.admin;
  const found = (await namespaces.list()).map(async ({ name, kind }) => {
    await namespaces.change(name, { maxBytes: 0 });
    const keys = client.namespace(name);
    const versions = [(await keys.set('next', '')).version];
    if (kind === 'ordered') versions.push(await keys.withLock('next', ({ token }) => token));
    return versions.map((version): [string, number] => [kind, version]);
  });
  return (await Promise.all(found)).flat();
}

/** Returns a client that sends only the first `most` requests that may change the cluster. */
function interruptedAfter(most: number): KvsClient {
  let left = most;
  const gated = (real: object, own: object = {}): object =>
    new Proxy(own, {
      get(_, name: string) {
        if (name in own) return Reflect.get(own, name);
        return (...args: unknown[]) => {
          if (!READS.has(name) && left-- <= 0) return Promise.reject(INTERRUPTION);
          return Reflect.get(real, name).apply(real, args);
        };
      },
    });
  const handle = (real: Parameters<typeof internals>[0]): object => {
    const inside = internals(real);
    return { [FAKE_INTERNALS]: gated(inside, { detailed: gated(inside.detailed) }) };
  };
  const admin = { namespaces: gated(kvs.admin.namespaces), settings: gated(kvs.admin.settings) };
  const namespace = (name: string): object => handle(kvs.namespace(name));
  return { ...handle(kvs), admin, namespace } as never;
}

/** Resolves to false if the restore was interrupted. */
export async function restore(options: RestoreOptions, requests = Infinity): Promise<boolean> {
  const all = { withUsers: true, ...options };
  const run = new Restore(interruptedAfter(requests), await verify(backup), all, CALLBACKS);
  try {
    await run.run(backup);
    return true;
  } catch (error) {
    if (error === INTERRUPTION) return false;
    throw error;
  }
}

export async function empty(): Promise<void> {
  const { namespaces, settings, users } = kvs.admin;
  const [named, known] = await Promise.all([namespaces.list(), users.list()]);
  // The view leader puts concurrent commands into one view.
  await Promise.all([
    ...known.map(({ name }) => users.remove(name)),
    ...named.slice(1).map(({ name }) => namespaces.delete(name)),
    namespaces.change('default', { maxBytes: 0 }),
    settings.change({ rebalanceRateBytes: 0 }),
    ...['a', 'b', 'next'].map((key) => kvs.delete(key)),
  ]);
}

/** Gives each namespace a record of its own. That of `sessions` differs only in its expiry. */
export async function use(): Promise<void> {
  await empty();
  const { namespaces } = kvs.admin;
  await Promise.all(Object.entries(SPACES).map(([name, one]) => namespaces.create(name, one)));
  await Promise.all(
    NAMES.map((name) => kvs.namespace(name).set('a', name === 'sessions' ? 'saved' : 'own')),
  );
}

/** Returns all that clients can see, without the versions that depend on the time. */
export async function stateOf(): Promise<{ records: string[]; view: unknown[] }> {
  const { admin } = kvs;
  const namespaces = await admin.namespaces.list();
  const records: string[] = [];
  for (const { name, kind } of namespaces) {
    const inside = internals(kvs.namespace(name));
    const keys = inside.detailed;
    for await (const { key, value, ttlMs, writes, lease } of inside.export()) {
      records.push(`${name} ${key}=${value} ${Math.ceil(ttlMs / HOUR_MS)}h ${writes} ${lease}`);
    }
    if (kind !== 'ordered') continue;
    for await (const { id, ttlMs, keys: held } of keys.leases()) {
      records.push(`${name} lease ${id} ${ttlMs} ${held}`);
    }
    for (let at = 2; at <= savedRevision; at += 1) {
      const count = await keys.count({}, { at }).catch(({ code }) => code);
      records.push(`${name} at ${at}: ${count}`);
    }
  }
  const view = [namespaces, await admin.settings.get(), await admin.users.list()];
  return { records: records.toSorted(), view };
}

/** Returns the new versions and fencing tokens that are not above those of the lost cluster. */
export async function lowVersions(): Promise<unknown[]> {
  return (await nextVersions(kvs)).filter(([kind, one]) => one <= lostVersions.get(kind)!);
}

/** Replaces the store by one that has never had a restore. */
export async function renew(): Promise<void> {
  await kvs.close();
  kvs = await open({ dataDir: mkdtempSync(join(directory, 'new-')) });
}

/** Resolves to the revision of `jobs` there. */
export async function restoreIntoOwnCluster(options: RestoreOptions): Promise<number> {
  await new Restore(lost, await verify(backup), options, CALLBACKS).run(backup);
  return lost.namespace('jobs', { kind: 'ordered' }).revision();
}

export type Case = readonly [into: 'an empty' | 'a used', options: RestoreOptions];
export const TITLE = 'a restore into %s cluster with %j is repeated after each request';

/** Interrupts a restore after each request, repeats it, and compares it with a whole one. */
export async function interruptEverywhere(into: Case[0], options: Case[1]): Promise<void> {
  const prepare = into === 'a used' ? use : empty;
  await prepare();
  await restore(options);
  const expected = await stateOf();
  // The last round repeats a restore whose final answer was lost.
  for (let [requests, isComplete] = [1, false]; !isComplete; requests += 1) {
    await prepare();
    isComplete = await restore(options, requests);
    await restore({ existing: 'keep', ...options });
    expect({ requests, ...(await stateOf()) }).toEqual({ requests, ...expected });
    expect({ requests, low: await lowVersions() }).toEqual({ requests, low: [] });
  }
}
