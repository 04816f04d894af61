import { connect } from 'node:net';
import { connect as connectTls } from 'node:tls';
import { setTimeout as pause } from 'node:timers/promises';
import { parentPort, workerData } from 'node:worker_threads';

import { Coverage } from '../checkers/coverage.js';
import { Prng } from '../checkers/prng.js';
import { ATTACKS } from './attacks.js';

export interface Orders {
  /** Ports, as HOST:PORT. */
  readonly addresses: readonly string[];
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

/** Runs one attack. Resolves when the connection is closed. */
async function attack(address: string, kind: string, random: Prng): Promise<void> {
  const [host = '', port = ''] = address.split(':');
  const target = { host, port: Number(port) };
  const isEncrypted = hasTls && random.chance(0.5);
  const protocol = kind === 'json' ? 'http/1.1' : 'h2';
  const socket = isEncrypted
    ? connectTls({ ...target, rejectUnauthorized: false, ALPNProtocols: [protocol] })
    : connect({ ...target, noDelay: true });
  socket.on('error', () => undefined);
  socket.once(isEncrypted ? 'secureConnect' : 'connect', () =>
    coverage.count(nameOf(kind, isEncrypted)),
  );
  // A `greed` attack may leave its answers unread for a while.
  const isPatient = kind === 'greed' && random.chance(0.7);
  if (!isPatient) socket.resume();
  for (const part of ATTACKS[kind]!(random, token)) {
    if (socket.destroyed) return;
    socket.write(part);
    if (random.chance(0.3)) await pause(PART_MS);
  }
  await pause(random.whole(0, isPatient ? 3000 : 20));
  if (random.chance(0.5)) socket.destroy();
  else socket.end();
}

const { addresses, seed, forMs, kinds, hasTls, token } = workerData as Orders;
const endMs = performance.now() + forMs;
let count = 0;
const coverage = new Coverage();
coverage.expect(...kinds.map((kind) => nameOf(kind, hasTls)));

async function goOn(): Promise<void> {
  while (performance.now() < endMs) {
    count += 1;
    // Each attack has its own seed, so that it does not depend on the others.
    const random = new Prng(seed + count);
    await attack(random.pick(addresses), random.pick(kinds), random);
  }
}

await Promise.all(Array.from({ length: CONNECTIONS }, goOn));
// oxlint-disable-next-line unicorn/require-post-message-target-origin -- no window
parentPort?.postMessage(coverage);
