import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  closeSync,
  existsSync,
  mkdtempSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { afterAll, beforeAll, describe, expect, test } from '@jest/globals';

import { DEFAULT_BUCKETS } from '../../src/core/common/limits.js';
import { waitFor } from '../../src/tools/harness/local-cluster.js';

const here = fileURLToPath(new URL('.', import.meta.url));
let directory = '';
beforeAll(() => {
  directory = mkdtempSync(join(tmpdir(), 'kvs-daemon-'));
});
afterAll(() => rmSync(directory, { recursive: true, force: true }));

interface Process {
  readonly child: ChildProcess;
  readonly stdout: () => string;
  readonly stderr: () => string;
  readonly ended: Promise<unknown[]>;
}

function start(script: string, ...argv: string[]): Process {
  const child = spawn(process.execPath, [join(here, script), ...argv]);
  let [stdout, stderr] = ['', ''];
  child.stdout.on('data', (chunk) => (stdout += String(chunk)));
  child.stderr.on('data', (chunk) => (stderr += String(chunk)));
  return { child, stdout: () => stdout, stderr: () => stderr, ended: once(child, 'close') };
}

async function started(...argv: string[]): Promise<Process> {
  const daemon = start('fake-daemon.js', ...argv);
  await once(daemon.child.stdout ?? daemon.child, 'data');
  return daemon;
}

async function finished(script: string, ...argv: string[]) {
  const daemon = start(script, ...argv);
  const [code] = await daemon.ended;
  return { code, stdout: daemon.stdout(), stderr: daemon.stderr() };
}

describe('a daemon', () => {
  test('says that it is ready, writes its ports, and stops with exit code 0', async () => {
    const portsFile = join(directory, 'ports.json');
    const daemon = await started('well', '--ports-file', portsFile);
    expect(daemon.stdout()).toBe('ready listen=127.0.0.1:1 http=127.0.0.1:2 id=fake\n');
    expect(JSON.parse(readFileSync(portsFile, 'utf8'))).toEqual({
      listen: '127.0.0.1:1',
      http: '127.0.0.1:2',
      id: 'fake',
      pid: daemon.child.pid,
    });
    expect(readdirSync(directory)).toEqual(['ports.json']);
    daemon.child.kill('SIGTERM');
    expect(await daemon.ended).toEqual([0, null]);
    expect(readdirSync(directory)).toEqual([]);
  });

  test('removes the file of a process that was killed before it does anything else', async () => {
    const portsFile = join(directory, 'old.json');
    writeFileSync(portsFile, '{}');
    const { code } = await finished('fake-daemon.js', 'refused', '--ports-file', portsFile);
    expect({ code, files: readdirSync(directory) }).toEqual({ code: 1, files: [] });
  });

  test('keeps the file of a process that is running when it cannot start beside it', async () => {
    const portsFile = join(directory, 'both.json');
    const daemon = await started('well', '--ports-file', portsFile);
    expect(await finished('fake-daemon.js', 'refused', '--ports-file', portsFile)).toMatchObject({
      code: 1,
    });
    expect(existsSync(portsFile)).toBe(true);
    daemon.child.kill('SIGTERM');
    await daemon.ended;
    expect(existsSync(portsFile)).toBe(false);
  });

  test('notifies the service manager that it is ready, and that it stops', async () => {
    const told = join(directory, 'told');
    const program = join(directory, 'systemd-notify');
    writeFileSync(program, `#!/bin/sh\necho "$1" >> "$NOTIFY_SOCKET"\n`, { mode: 0o755 });
    const { PATH = '' } = process.env;
    const env = { ...process.env, PATH: `${directory}:${PATH}`, NOTIFY_SOCKET: told };
    const child = spawn(process.execPath, [join(here, 'fake-daemon.js'), 'well'], { env });
    const ended = once(child, 'exit');
    const says = (text: string): Promise<void> =>
      waitFor(text, 10_000, () => existsSync(told) && readFileSync(told, 'utf8') === text);
    await says('READY=1\n');
    child.kill('SIGTERM');
    expect(await ended).toEqual([0, null]);
    await says('READY=1\nSTOPPING=1\n');
  });

  test('stops when its terminal is closed, which may send SIGHUP twice', async () => {
    const daemon = await started('well');
    daemon.child.kill('SIGHUP');
    daemon.child.kill('SIGHUP');
    expect(await daemon.ended).toEqual([0, null]);
    expect(daemon.stderr().replace(/^\S+Z info fake-daemon: /gm, '')).toMatch(
      /^kvs \d+\.\d+\S* starts on Node\.js .*\nstopping on SIGHUP\nstopping\nstopped cleanly\n$/,
    );
  });

  test('says it in JSON', async () => {
    const daemon = await started('well', '--log-format', 'json');
    const ready = { event: 'ready', listen: '127.0.0.1:1', http: '127.0.0.1:2', id: 'fake' };
    expect(JSON.parse(daemon.stdout())).toEqual(ready);
    daemon.child.kill('SIGINT');
    expect(await daemon.ended).toEqual([0, null]);
  });

  test.each([
    ['SIGTERM', 143],
    ['SIGINT', 130],
  ] as const)('a second %s stops it at once', async (signal, code) => {
    const daemon = await started('stuck');
    daemon.child.kill(signal);
    // Signals of one kind that come together are one; repeat until it ends.
    const again = setInterval(() => daemon.child.kill(signal), 20);
    expect(await daemon.ended).toEqual([code, null]);
    clearInterval(again);
  });

  test('whose output is no longer read keeps running', async () => {
    const daemon = await started('well');
    daemon.child.stdout?.destroy();
    daemon.child.stderr?.destroy();
    daemon.child.kill('SIGTERM');
    expect(await daemon.ended).toEqual([0, null]);
  });

  test.each(['text', 'json'])('whose log as %s is on a full disk continues', async (format) => {
    const portsFile = join(directory, `full-${format}.json`);
    const full = openSync('/dev/full', 'w');
    const ports = ['--listen', '127.0.0.1:0', '--http', '127.0.0.1:0', '--ports-file', portsFile];
    const argv = [...ports, '--data-dir', join(directory, format), '--log-format', format];
    const program = join(here, '../../bin/kvs-viewleader.js');
    const stdio = ['ignore', full, full] as const;
    const child = spawn(process.execPath, [program, ...argv], { stdio: [...stdio] });
    closeSync(full);
    const ended = once(child, 'exit');
    await Promise.race([ended, waitFor('the ports', 10_000, () => existsSync(portsFile))]);
    child.kill('SIGTERM');
    expect(await ended).toEqual([0, null]);
  });

  test('that cannot continue says why and ends with exit code 1', async () => {
    const { code, stderr } = await finished('fake-daemon.js', 'failing');
    expect(code).toBe(1);
    expect(stderr).toMatch(/ error .* a failure.*\nfake-daemon: INTERNAL: the disk is gone; .*\n$/);
  });

  test('exits at a failed assertion, also inside a call whose exceptions are caught', async () => {
    const { code, stdout, stderr } = await finished('fake-daemon.js', 'wrong');
    expect({ code, stdout }).toEqual({ code: 1, stdout: '' });
    expect(stderr).toMatch(/\nfake-daemon: INTERNAL: assertion failed: all is well; .*\n$/);
  });

  test('that cannot start says why in one line', async () => {
    const { code, stdout, stderr } = await finished('fake-daemon.js', 'refused');
    expect({ code, stdout }).toEqual({ code: 1, stdout: '' });
    expect(stderr).toMatch(/^.* starts .*\nfake-daemon: ADDRESS_IN_USE: it is taken; free it\n$/);
  });
});

describe('the real daemons check their settings', () => {
  const server = '../../bin/kvs-server.js';
  const leader = '../../bin/kvs-viewleader.js';

  test('and print them', async () => {
    const config = join(directory, 'leader.yaml');
    writeFileSync(config, 'down-after: 2s\nreplicas: 1\n');
    const argv = ['--check-config', '--config', config, '--rebalance-rate', '1MiB'];
    const { code, stdout } = await finished(leader, ...argv);
    expect(code).toBe(0);
    expect(JSON.parse(stdout)).toEqual({
      insecure: false,
      listen: '127.0.0.1:7400',
      http: '127.0.0.1:7480',
      viewStore: './kvs-leader',
      etcd: {},
      kubernetes: {},
      zone: '',
      machine: expect.stringMatching(/./),
      buckets: DEFAULT_BUCKETS,
      replicas: 1,
      policy: 'ring',
      shards: 0,
      shardSpread: 'even',
      minInSync: 1,
      given: ['replicas', 'rebalance-rate'],
      heartbeatIntervalMs: 250,
      downAfterMs: 2000,
      recover: false,
      recoverWithout: [],
      replaceAfterMs: 300_000,
      leaseMs: 700,
      maxDriftPercent: 15,
      rebalanceRateBytes: 1_048_576,
      slowAfterMs: 100,
    });
    const other = await finished(server, '--leader', 'a,b', '--zone', 'z', '--check-config');
    expect(JSON.parse(other.stdout)).toEqual({
      leader: 'a,b',
      insecure: false,
      http: '127.0.0.1:0',
      dataDir: './kvs-server',
      zone: 'z',
      machine: expect.stringMatching(/./),
      weight: 1,
      scrubIntervalMs: 10_000,
      memoryBytes: expect.any(Number),
      minFreeBytes: 256 * 2 ** 20,
      ifDamaged: 'auto',
      etcd: { jsonCalls: 0, progressMs: 600_000, requestBytes: 1.5 * 2 ** 20 },
    });
  });
});
