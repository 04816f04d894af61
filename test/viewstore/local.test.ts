import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';

import { describe, expect, test } from '@jest/globals';

import {
  type LogRow,
  type Member,
  MemberState,
  tableOf,
  type View,
} from '../../src/core/view/view.js';
import { LocalViewStore } from '../../src/viewstore/local.js';
import { temporaryDirectory, view as viewOf } from '../storage/support.js';
import { SmallDisk } from '../support/small-disk.js';

/** Only root may mount a disk. */
const testIfPossible = SmallDisk.isPossible() ? test : test.skip;

/** The view of that epoch, in which the buckets have a log each. */
function at(epoch: number): View {
  const row = { epoch, replicas: [1], target: [1, 2], floor: 1, founded: 0, before: [] };
  const logs = Array.from({ length: 8 }, (_, bucket): LogRow => {
    return { ...row, log: 100 + bucket, buckets: [bucket], ending: null };
  });
  return { ...viewOf(epoch), members: new Map([1, 2].map(memberAt)), ...tableOf(logs)! };

  function memberAt(ordinal: number): [number, Member] {
    const place = {
      id: `id ${ordinal}`,
      address: `host:${epoch}`,
      zone: 'z',
      machine: '',
      weight: 1.5,
    };
    const state = { state: MemberState.Up, incarnation: epoch, drained: false };
    return [
      ordinal,
      { ordinal, ...place, ...state, shard: 0, pinned: false, givenUp: 0, certificate: '' },
    ];
  }
}

testIfPossible('on a full disk the next epoch waits for room', async () => {
  const disk = new SmallDisk(4 * 1024 * 1024);
  try {
    const path = join(disk.path, 'view');
    const told: boolean[] = [];
    const store = await LocalViewStore.open(path, (isFull) => told.push(isFull));
    disk.fill(0);
    const append = async (): Promise<void> => {
      for (let epoch = 1; epoch <= 100; epoch += 1) {
        await store.append({ ...at(epoch), reason: 'a long story '.repeat(500) });
      }
    };
    const appended = append();
    while (!store.waitsForRoom) await new Promise(setImmediate);
    disk.empty();
    await appended;
    expect(store.waitsForRoom).toBe(false);
    expect(told).toEqual([true, false]);
    await store.close();
    const again = await LocalViewStore.open(path);
    expect((await again.load())?.epoch).toBe(100);
    await again.close();
    disk.fill(0);
    await expect(LocalViewStore.open(path)).rejects.toMatchObject({ code: 'DISK_FULL' });
  } finally {
    disk.remove();
  }
});

describe('the stored view', () => {
  test('is nothing at first, then the newest appended', async () => {
    const path = await temporaryDirectory();
    const store = await LocalViewStore.open(path);
    expect(await store.load()).toBeNull();
    for (const epoch of [1, 2, 3]) {
      await store.append(at(epoch));
      expect(await store.load()).toEqual(at(epoch));
    }
    await store.close();
    const again = await LocalViewStore.open(path);
    expect(await again.load()).toEqual(at(3));
    await again.close();
  });

  test('belongs to one process at a time', async () => {
    const path = await temporaryDirectory();
    const store = await LocalViewStore.open(path);
    await expect(LocalViewStore.open(path)).rejects.toMatchObject({ code: 'IN_USE' });
    await store.close();
  });

  test('that is damaged is refused, with nothing changed (D7)', async () => {
    const path = await temporaryDirectory();
    const store = await LocalViewStore.open(path);
    await store.append(at(1));
    await store.close();
    for (const name of readdirSync(path).filter((file) => /\.(log|ldb)$/.test(file))) {
      const content = readFileSync(join(path, name), 'latin1').replaceAll('host:1', 'host:2');
      writeFileSync(join(path, name), content, 'latin1');
    }
    const load = async (): Promise<View | null> => {
      const damaged = await LocalViewStore.open(path);
      try {
        return await damaged.load();
      } finally {
        await damaged.close();
      }
    };
    // The engine may drop a record that fails its own checksum; then the head is missing with it.
    const found = await load().catch((error: unknown) => error);
    expect(found instanceof Error ? found : null).toMatchObject({ code: 'DAMAGED' });
  });

  test('never goes back behind an epoch that was reported durable, at kill -9 (V1)', async () => {
    const path = await temporaryDirectory();
    const script = fileURLToPath(new URL('child.js', import.meta.url));
    let durable = 0;
    for (let round = 0; round < 5; round += 1) {
      const child = spawn(process.execPath, [script, path], {
        stdio: ['ignore', 'pipe', 'inherit'],
      });
      let printed = 0;
      const lines = createInterface(child.stdout);
      const first = durable;
      lines.on('line', (line) => {
        // Each epoch once, in order, also across processes.
        expect(Number(line)).toBeGreaterThan(durable);
        durable = Number(line);
        printed += 1;
        if (printed === 20 + round * 7) child.kill('SIGKILL');
      });
      await once(child, 'close');
      const store = await LocalViewStore.open(path);
      const view = await store.load();
      await store.close();
      expect(durable).toBeGreaterThan(first);
      expect(view?.epoch).toBeGreaterThanOrEqual(durable);
      expect(view?.rows.every(({ epoch }) => epoch === view.epoch)).toBe(true);
      durable = view?.epoch ?? durable;
    }
  });
});
