import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { join } from 'node:path';
import process from 'node:process';

import { S3 } from '@aws-sdk/client-s3';

import { freePort } from './free-port.js';
import { waitFor } from './local-cluster.js';
import { type Spawned, spawnLogged } from './spawned.js';

const HOST = '127.0.0.1';
const CREDENTIALS = { accessKeyId: 'operator', secretAccessKey: 'not-a-secret' };
const START_MS = 120_000;

/** up: to the server · down: from it */
export type Way = 'up' | 'down';

/** Decides what happens to a connection at these bytes. `stall`: it stays open, and is silent. */
export type LinkFault = (way: Way, bytes: Buffer) => 'cut' | 'stall' | null;

/** Returns a fault that hits once at each of these numbers of bytes, over all connections. */
export function faultAt(way: Way, what: 'cut' | 'stall', ...positions: number[]): LinkFault {
  let passed = 0;
  return (one, bytes) => {
    if (one === way) passed += bytes.length;
    if (passed < (positions[0] ?? Infinity)) return null;
    positions.shift();
    return what;
  };
}

/** A real S3 server (MinIO) on this machine, and a TCP proxy before it that injects faults. */
export class S3Server {
  fault: LinkFault | null = null;
  /** Number of connections that a fault has hit. */
  hits = 0;
  /** A client that does not use the proxy. */
  readonly client: S3;
  private readonly sockets = new Set<Socket>();
  private readonly proxy = createServer((near) => this.forward(near));

  private constructor(
    private readonly port: number,
    private readonly running: Spawned,
  ) {
    const endpoint = `http://${HOST}:${port}`;
    this.client = new S3({ endpoint, region: 'us-east-1', credentials: CREDENTIALS });
  }

  /** Starts a server with the empty bucket `backups`. Its files are in `directory`. */
  static async start(directory: string): Promise<S3Server> {
    process.env['AWS_SDK_JS_NODE_VERSION_SUPPORT_WARNING_DISABLED'] = 'true';
    const port = await freePort();
    const settings = [
      `MINIO_ROOT_USER=${CREDENTIALS.accessKeyId}`,
      `MINIO_ROOT_PASSWORD=${CREDENTIALS.secretAccessKey}`,
      'MINIO_BROWSER=off',
      'MINIO_UPDATE=off',
    ];
    const argv = ['minio', 'server', join(directory, 's3'), '--address', `${HOST}:${port}`];
    const running = spawnLogged(
      ['env', ...settings, ...argv, '--certs-dir', join(directory, 's3-certs')],
      join(directory, 's3.log'),
    );
    const server = new S3Server(port, running);
    await once(server.proxy.listen(0, HOST).unref(), 'listening');
    await waitFor('the S3 server', START_MS, async () => {
      if (!running.isRunning) throw new Error('minio has exited, or is not on PATH');
      return (await server.client.listBuckets().catch(() => null)) !== null;
    });
    await server.client.createBucket({ Bucket: 'backups' });
    return server;
  }

  /** Returns the variables with which a program uses this server. */
  environment(route: 'proxy' | 'direct' = 'proxy'): Record<string, string> {
    const port = route === 'proxy' ? (this.proxy.address() as AddressInfo).port : this.port;
    return {
      // With an IP address, the library would choose path style by itself.
      AWS_ENDPOINT_URL_S3: `http://localhost:${port}`,
      AWS_ACCESS_KEY_ID: CREDENTIALS.accessKeyId,
      AWS_SECRET_ACCESS_KEY: CREDENTIALS.secretAccessKey,
      // The developer's own settings must not apply.
      AWS_SESSION_TOKEN: '',
      AWS_PROFILE: '',
      AWS_CONFIG_FILE: '/dev/null',
      AWS_SHARED_CREDENTIALS_FILE: '/dev/null',
      AWS_EC2_METADATA_DISABLED: 'true',
    };
  }

  async stop(): Promise<void> {
    this.client.destroy();
    this.proxy.close();
    for (const socket of this.sockets) socket.destroy();
    await this.running.stop('SIGKILL');
  }

  private forward(near: Socket): void {
    const far = connect(this.port, HOST);
    let isHit = false;
    for (const [from, to, way] of [
      [near, far, 'up'],
      [far, near, 'down'],
    ] as const) {
      this.sockets.add(from);
      from.on('error', () => to.destroy());
      from.on('close', () => {
        this.sockets.delete(from);
        if (!isHit || from === near) to.destroySoon();
      });
      to.on('drain', () => from.resume());
      from.on('data', (bytes) => {
        if (isHit) return;
        const what = this.fault?.(way, bytes) ?? null;
        isHit = what !== null;
        if (isHit) this.hits += 1;
        else if (!to.write(bytes)) from.pause();
        if (what === 'cut') near.resetAndDestroy();
      });
    }
  }
}
