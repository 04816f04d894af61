import { connect } from 'node:net';
import { connect as connectTls } from 'node:tls';
import { setTimeout as pause } from 'node:timers/promises';
import { parentPort, workerData } from 'node:worker_threads';

import { Coverage } from '../checkers/coverage.js';
import { Prng } from '../checkers/prng.js';
import { ATTACKS, callOf, CALLS } from './attacks.js';

export interface Orders {
  /** Ports, as HOST:PORT. */
  readonly addresses: readonly string[];
  /** The gRPC ports of the view leader and of one server. Each gets every attack and call. */
  readonly firstAddresses: readonly string[];
  readonly seed: number;
  readonly forMs: number;
  /** Names of `ATTACKS`. */
  readonly kinds: readonly string[];
  /** True if the ports speak TLS. Half of the connections do so, too, without a certificate. */
  readonly hasTls: boolean;
  /** With TLS: the answer to `Authenticate` of a user that may use etcd's API. */
  readonly token: string;
}

/** Number of concurrent connections. */
const CONNECTIONS = 8;
/** Pause between two parts that a connection sends, ms. */
const PART_MS = 2;

function nameOf(kind: string, isEncrypted: boolean): string {
  return `fault ${kind}${isEncrypted ? ' over TLS' : ''}`;
}

/**
 * Runs one attack, or calls the method `kind`. Resolves when the connection is closed.
 * `isCertain`: uses TLS if the port does, and waits for the handshake.
 */
async function attack(
  address: string,
  kind: string,
  random: Prng,
  isCertain = false,
): Promise<void> {
  const [host = '', port = ''] = address.split(':');
  const target = { host, port: Number(port) };
  const isEncrypted = hasTls && (isCertain || random.chance(0.5));
  const protocol = kind === 'json' ? 'http/1.1' : 'h2';
  const socket = isEncrypted
    ? connectTls({ ...target, rejectUnauthorized: false, ALPNProtocols: [protocol] })
    : connect({ ...target, noDelay: true });
  socket.on('error', () => undefined);
  const connected = isEncrypted ? 'secureConnect' : 'connect';
  socket.once(connected, () => coverage.count(nameOf(kind, isEncrypted)));
  if (isCertain)
    await new Promise((resolve) => socket.once(connected, resolve).once('close', resolve));
  // A `greed` attack may leave its answers unread for a while.
  const isPatient = kind === 'greed' && random.chance(0.7);
  if (!isPatient) socket.resume();
  for (const part of (kind.startsWith('/') ? callOf(kind) : ATTACKS[kind]!)(random, token)) {
    if (socket.destroyed) return;
    socket.write(part);
    if (random.chance(0.3)) await pause(PART_MS);
  }
  await pause(random.whole(0, isPatient ? 3000 : 20));
  if (random.chance(0.5)) socket.destroy();
  else socket.end();
}

const { addresses, firstAddresses, seed, forMs, kinds, hasTls, token } = workerData as Orders;
const endMs = performance.now() + forMs;
let count = 0;
const coverage = new Coverage();
const expected = [...kinds.flatMap((kind) => CALLS[kind] ?? []), ...kinds];
coverage.expect(...expected.map((kind) => nameOf(kind, hasTls)));
/** Shared by the connections. Each kind occurs, however short the run is. */
const first = expected.values();

async function proceed(): Promise<void> {
  for (const kind of first) {
    for (const address of firstAddresses)
      await attack(address, kind, new Prng(seed).fork(kind), true);
  }
  while (kinds.length > 0 && performance.now() < endMs) {
    count += 1;
    // Each attack has its own seed, so that it does not depend on the others.
    const random = new Prng(seed + count);
    await attack(random.pick(addresses), random.pick(kinds), random);
  }
}

await Promise.all(Array.from({ length: CONNECTIONS }, proceed));
// oxlint-disable-next-line unicorn/require-post-message-target-origin -- no window
parentPort?.postMessage(coverage);
