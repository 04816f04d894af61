import { randomInt } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:net';

/** By default Linux assigns ports from 32768 on, and macOS from 49152 on. */
const PORTS = { first: 20_000, count: 12_000 } as const;

let turn = randomInt(PORTS.count);

/**
 * Returns a free loopback port, for an address that must be known before a process listens on it.
 * Prefer port 0 where possible. The port is below those that the system assigns, because it could
 * assign such a port to any other socket meanwhile. Successive calls return different ports.
 */
export async function freePort(): Promise<number> {
  for (let tried = 0; tried < PORTS.count; tried += 1) {
    turn = (turn + 1) % PORTS.count;
    const port = PORTS.first + turn;
    const server = createServer().listen(port, '127.0.0.1');
    try {
      await once(server, 'listening');
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === 'EADDRINUSE') continue;
      throw error;
    }
    await once(server.close(), 'close');
    return port;
  }
  throw new Error(`all ${PORTS.count} ports from ${PORTS.first} on are in use`);
}
