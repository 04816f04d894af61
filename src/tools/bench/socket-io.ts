// Broadcasts between two Socket.IO servers in this process, with one WebSocket client as receiver.
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';

import { socketIoAdapter } from '../../client/adapters/socket-io.js';
import { type Figures, quantile } from './figures.js';
import { startKvs } from './kvs.js';
import { versionOf } from './machine.js';
import { startReplicated } from './peers.js';
import { option, type Scenario } from './runner.js';
import type { Surroundings } from './system.js';
import { installValkeyClient, load, versionOfPackage } from './valkey-client/store.js';

const STREAMS = '@socket.io/redis-streams-adapter';
const PAYLOAD = 'x'.repeat(100);
/** A message that has not arrived this long after its turn is lost. */
const LOST_MS = 30_000;
/** The duration of the turn that does not count, as a multiple of `--seconds`. */
const WARM_UPS = 2;

type Turn = (inFlight: number, seconds: number) => Promise<Figures>;

export const SOCKET_IO: Scenario<{ seconds: number }> = {
  title: 'Socket.IO beside its Redis streams adapter',
  options: [option('--seconds <n>', 'duration of a turn', Number, 2)],
  extentOf: ({ seconds }) => `${seconds} s`,
  measure: (runner, { seconds }) =>
    runner.within(async (surroundings) => {
      runner.uses(`Valkey ${versionOf('valkey-server')}`, await installValkeyClient());
      runner.uses(versionOfPackage('socket.io'), versionOfPackage(STREAMS));
      const { client } = await startKvs({ name: 'kvs', namespace: 'ordered' }, surroundings);
      const { master } = await startReplicated('valkey-server', surroundings);
      const events = client.namespace('ordered', { kind: 'ordered' });
      const onValkey = (): unknown => {
        // The adapter's copies of this connection must end with Valkey, or the process stays.
        const options = { host: '127.0.0.1', port: master, retryStrategy: () => null };
        const valkey = new (load('iovalkey'))(options);
        surroundings.defer(() => valkey.disconnect());
        return load(STREAMS).createAdapter(valkey);
      };
      const sides = Object.entries({
        kvs: await startServers(() => socketIoAdapter(events), surroundings),
        Valkey: await startServers(onValkey, surroundings),
      });
      for (const inFlight of [256, 1]) {
        const row = `broadcasts, ${inFlight} in flight`;
        for (const [, turn] of sides) await turn(inFlight, WARM_UPS * seconds);
        for (const [round, [side, turn]] of runner.inTurns(sides)) {
          runner.add({ row, side, round, figures: await turn(inFlight, seconds) });
        }
      }
    }),
};

async function startServers(adapterOf: () => unknown, { defer }: Surroundings): Promise<Turn> {
  const start = async () => {
    const http = createServer().listen(0, '127.0.0.1');
    await once(http, 'listening');
    const io = new (load('socket.io').Server)(http, { adapter: await adapterOf() });
    defer(() => io.close());
    await io.of('/').adapter.init();
    return { io, url: `http://127.0.0.1:${(http.address() as AddressInfo).port}` };
  };
  const [{ io }, { url }] = [await start(), await start()];
  const socket = load('socket.io-client').io(url, { transports: ['websocket'] });
  defer(() => socket.close());
  await once(socket, 'connect');
  const send = (): void => io.emit('message', performance.now(), PAYLOAD);
  // Each message that arrives lets the sender emit the next one.
  return (inFlight, seconds) =>
    new Promise((resolve, reject) => {
      const [beganMs, latencies] = [performance.now(), [] as number[]];
      const lost = () => reject(new Error('a message has not arrived'));
      const timer = setTimeout(lost, seconds * 1000 + LOST_MS);
      let open = inFlight;
      socket.off('message').on('message', (sentMs: number) => {
        const nowMs = performance.now();
        latencies.push(nowMs - sentMs);
        if (nowMs - beganMs < seconds * 1000) return send();
        if ((open -= 1) > 0) return;
        clearTimeout(timer);
        const perSecond = (1000 * latencies.length) / (nowMs - beganMs);
        resolve({ perSecond, p50Ms: quantile(latencies, 0.5), p99Ms: quantile(latencies, 0.99) });
      });
      for (let count = 0; count < inFlight; count += 1) send();
    });
}
