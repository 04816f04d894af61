// Clients behind real proxies, which answer the pings of HTTP/2 themselves. Without health checks,
// they also continue to give calls to a frozen server.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { connect as connectTcp } from 'node:net';
import { join } from 'node:path';

import { describe, expect, jest, test } from '@jest/globals';

import { connect } from '../../src/client/index.js';
import { Operation, Result } from '../../src/core/common/operation.js';
import { OperationKind } from '../../src/core/common/operation-kinds.js';
import { waitFor } from '../../src/embedded/daemon.js';
import { sleep } from '../../src/runtime/clock.js';
import { freePort } from '../../src/tools/harness/free-port.js';
import { Relay } from '../../src/tools/harness/relay.js';
import { programPath } from '../../src/tools/harness/spawned.js';
import { LibraryChannel } from '../../src/transport/grpc/library-channel.js';
import { standbyError } from '../../src/transport/grpc-errors.js';
import { connectPlain } from '../../src/transport/plain-socket.js';
import { PLAIN } from '../../src/transport/security/credentials.js';
import type { FrameCall } from '../../src/transport/streams/frame-call.js';
import { LeaderServiceService } from '../../src/wire/gen/kvs/v1/leader.js';
import { afterTest, startCluster, temporaryDirectory, THROUGH_FAULTS_MS } from '../e2e/support.js';
import { ask, clientOf, exchange, get, listen, resultOf } from '../transport/support.js';

/** Longer than a client waits for a silent route. */
const SLOW_MS = 5000;
/** Directories that nginx creates, by default where only root may. */
const TEMPORARY = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'];

/** Each has its default settings; those of HAProxy are from Debian's configuration file. */
const PROXIES = {
  nginx: {
    options: (file: string) => ['-e', 'stderr', '-c', file],
    settings: (address: string, servers: readonly string[], directory: string) => `
      daemon off; master_process off; pid ${directory}/pid; events {}
      http {
        access_log off;
        ${TEMPORARY.map((name) => `${name}_temp_path ${directory}/${name};`).join(' ')}
        upstream kvs { ${servers.map((one) => `server ${one};`).join(' ')} }
        server { listen ${address} http2; location / { grpc_pass grpc://kvs; } }
      }`,
  },
  haproxy: {
    options: (file: string) => ['-db', '-f', file],
    settings: (address: string, servers: readonly string[]) => `
      defaults
        mode http
        timeout connect 5000
        timeout client 50000
        timeout server 50000
      listen kvs
        bind ${address} proto h2
        ${servers.map((one, at) => `server s${at} ${one} proto h2`).join('\n')}\n`,
  },
} as const;

async function relayTo(target: string): Promise<Relay> {
  const relay = await Relay.to(target);
  afterTest(() => relay.close());
  return relay;
}

describe.each(Object.entries(PROXIES))('behind %s', (program, { options, settings }) => {
  const testIfThere = programPath(program) !== null || process.env['CI'] ? test : test.skip;

  async function proxyTo(...servers: string[]): Promise<string> {
    const [directory, port] = [temporaryDirectory(), await freePort()];
    const [file, address] = [join(directory, 'settings'), `127.0.0.1:${port}`];
    writeFileSync(file, settings(address, servers, directory));
    const child = spawn(program, options(file), { stdio: ['ignore', 'ignore', 'inherit'] });
    afterTest(() => void child.kill('SIGKILL'));
    await once(child, 'spawn');
    await waitFor(program, 20_000, () => {
      const socket = connectTcp(port, '127.0.0.1');
      return once(socket, 'connect').then(
        () => socket.destroy().destroyed,
        () => false,
      );
    });
    return address;
  }

  testIfThere.each([
    ['gateways', 2],
    ['addresses', 3],
  ])(
    'with %s, calls, a watch, a lock and commands outlast the freeze of one of %d servers',
    async (option, count) => {
      const { servers } = await startCluster(3);
      const relays = await Promise.all(servers.slice(0, count).map((one) => relayTo(one.listen)));
      const proxy = await proxyTo(...relays.map(({ address }) => address));
      const onlyProxy = jest
        .spyOn(PLAIN, 'connect')
        .mockImplementation((host, port) =>
          connectPlain(host, proxy.endsWith(`:${port}`) ? port : 1),
        );
      afterTest(() => onlyProxy.mockRestore());
      // The times allow for an overloaded machine, and are shorter than those of the proxies.
      const kvs = await connect({ [option]: proxy, timeoutMs: THROUGH_FAULTS_MS });
      afterTest(() => kvs.close({ timeoutMs: 0 }));
      const keys = kvs.text('watched/');
      const watch = await keys.watch();
      const lock = await kvs.lock('job', { ttlMs: THROUGH_FAULTS_MS });
      let used = -1;
      for (const [at, relay] of relays.entries()) {
        relay.fault = (way, bytes) => {
          if (way === 'up' && bytes.includes('before')) used = at;
          return null;
        };
      }
      await keys.set('key', 'before');
      servers[used]!.signal('SIGSTOP');
      const values = ['one', 'two', 'three'];
      for (const value of values) await keys.set('key', value);
      const seen: unknown[] = [];
      for await (const { changes } of watch) {
        seen.push(...changes.map(({ value }) => value));
        if (seen.includes('three')) break;
      }
      expect(seen).toEqual(['before', ...values]);
      expect(lock.held).toBe(true);
      await lock.release();
      for (const name of values) await kvs.admin.namespaces.create(name, { kind: 'causal' });
      for (const _ of servers) expect((await kvs.admin.status()).servers).toHaveLength(3);
    },
    120_000,
  );

  testIfThere('a slow link, a slow answer and a rate limit are no dead route', async () => {
    const value = Buffer.alloc(640_000);
    const large = Operation.of({ kind: OperationKind.Set, key: 'k', value, timeoutMs: 60_000 });
    const calls: FrameCall[] = [];
    const serve = exchange(
      ({ key }, answer) => {
        const result = resultOf(1, key === 'large' ? value : null);
        setTimeout(() => answer(result), key === 'late' ? SLOW_MS : 0);
      },
      (call) => calls.push(call),
    );
    const proxy = await proxyTo(await listen(serve));
    const slow = await relayTo(proxy);
    slow.bytesPerSecond.up = slow.bytesPerSecond.down = (1000 * value.length) / SLOW_MS;
    const limited = clientOf(proxy);
    await ask(limited, get('k'));
    calls[0]!.pause(false);
    const poll = { operation: get('late'), bucketEpoch: 0, timeoutMs: 60_000, isLongPoll: true };
    const results = Promise.all([
      ask(clientOf(slow.address), large),
      ask(clientOf(slow.address), get('large')),
      new Promise((done) => clientOf(proxy).submit({ ...poll, onResult: done, onBroken: done })),
      ask(limited, large),
    ]);
    await sleep(SLOW_MS);
    calls[0]!.resume();
    expect((await results).map((one) => one instanceof Result || one)).toEqual([
      true,
      true,
      true,
      true,
    ]);
  });

  testIfThere('a quiet stream of views ends only if its view leader is silent', async () => {
    const calls: FrameCall[] = [];
    const leader = await listen((listener) => {
      listener.addService(LeaderServiceService, {
        watchView: (call: FrameCall) => calls.push(call),
      });
    });
    const relay = await relayTo(leader);
    const channel = new LibraryChannel(await proxyTo(leader, relay.address), { pingMs: 200 });
    afterTest(() => channel.close());
    const ends: Promise<unknown>[] = [];
    for (const count of [1, 2]) {
      ends.push(
        new Promise((onEnd) => {
          channel
            .stream(LeaderServiceService.watchView, { isPinged: true }, { onMessage: onEnd, onEnd })
            .write({});
        }),
      );
      await waitFor('the stream', 20_000, () => calls.length === count);
    }
    relay.stall();
    expect(await ends[1]).toMatchObject({ isSilent: true });
    expect(channel.isUsable).toBe(false);
    calls[0]!.emit('error', standbyError('other:1') as never);
    expect(await ends[0]).toMatchObject({ code: 'STANDBY' });
  });
});
