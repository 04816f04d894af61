import { Buffer } from 'node:buffer';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';

import { describe, expect, test } from '@jest/globals';

import { openStore } from '../../src/leader/stores.js';
import { makeLogger } from '../../src/runtime/make-logger.js';
import { LocalViewStore } from '../../src/viewstore/local.js';
import { temporaryDirectory } from '../storage/support.js';
import { SmallDisk } from '../support/small-disk.js';

/** Only root may mount a disk. */
const testIfPossible = SmallDisk.isPossible() || process.env['CI'] ? test : test.skip;

async function textOf(store: LocalViewStore): Promise<string | null> {
  const value = await store.read();
  return value === null ? null : Buffer.from(value.bytes).toString();
}

testIfPossible('on a full disk a write is refused, and succeeds when there is room', async () => {
  const disk = new SmallDisk(4 * 1024 * 1024);
  try {
    const path = join(disk.path, 'view');
    const store = await LocalViewStore.open(path);
    disk.fill(0);
    const long = Buffer.from('a long story '.repeat(5000));
    await expect(store.write(null, long)).rejects.toMatchObject({ code: 'DISK_FULL' });
    expect(await store.read()).toBeNull();
    disk.empty();
    await store.write(await store.write(null, long), Buffer.from('the end'));
    await store.close();
    const again = await LocalViewStore.open(path);
    expect(await textOf(again)).toBe('the end');
    await again.close();
    disk.fill(0);
    await expect(LocalViewStore.open(path)).rejects.toMatchObject({ code: 'DISK_FULL' });
  } finally {
    disk.remove();
  }
});

describe('the stored view', () => {
  test('is nothing at first, then the newest one, also after a restart', async () => {
    const path = await temporaryDirectory();
    const store = await LocalViewStore.open(path);
    expect(await store.read()).toBeNull();
    const first = await store.write(null, Buffer.from('one'));
    await store.write(first, Buffer.from('two'));
    await store.close();
    const again = await LocalViewStore.open(path);
    expect(await again.write(first, Buffer.from('three'))).toBeNull();
    expect(await textOf(again)).toBe('two');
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
    await store.write(null, Buffer.from('host:1'));
    await store.close();
    for (const name of readdirSync(path).filter((file) => /\.(log|ldb)$/.test(file))) {
      const content = readFileSync(join(path, name), 'latin1').replaceAll('host:1', 'host:2');
      writeFileSync(join(path, name), content, 'latin1');
    }
    // The engine may drop a record that fails its own checksum; then the mark reveals the loss.
    await expect(LocalViewStore.open(path)).rejects.toMatchObject({ code: 'DAMAGED' });
  });

  test('without its manifest is refused as damaged (D7)', async () => {
    const path = await temporaryDirectory();
    await (await LocalViewStore.open(path)).close();
    writeFileSync(join(path, 'CURRENT'), 'MANIFEST-000999\n');
    await expect(LocalViewStore.open(path)).rejects.toMatchObject({ code: 'DAMAGED' });
  });

  test('with a damaged table is refused, and only a recovery sets it aside', async () => {
    const viewStore = await temporaryDirectory();
    const open = (recover: boolean) =>
      openStore({ viewStore, recover }, makeLogger('silent', 'text', ''));
    const store = await open(false);
    await store.write(null, Buffer.from('host:1'), AbortSignal.timeout(60_000));
    await store.close();
    // LevelDB writes a table when it opens.
    await (await open(false)).close();
    const path = join(viewStore, 'view');
    const table = join(
      path,
      readdirSync(path).find((name) => name.endsWith('.ldb'))!,
    );
    writeFileSync(table, readFileSync(table, 'latin1').replace('record', 'broken'), 'latin1');
    const hint = expect.stringContaining('--recover');
    await expect(open(false)).rejects.toMatchObject({ code: 'DAMAGED', hint });
    await (await open(true)).close();
    expect(readdirSync(viewStore).toSorted().join()).toMatch(/^damaged-\w+,view$/);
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
      const text = (await textOf(store)) ?? '';
      const epoch = Number.parseInt(text, 10);
      await store.close();
      expect(durable).toBeGreaterThan(first);
      expect(epoch).toBeGreaterThanOrEqual(durable);
      expect(text).toBe(`${epoch} `.repeat(500));
      durable = epoch;
    }
  });
});
