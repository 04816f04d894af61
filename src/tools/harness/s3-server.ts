import { join } from 'node:path';
import process from 'node:process';

import { S3 } from '@aws-sdk/client-s3';

import { freePort } from './free-port.js';
import { waitFor } from './local-cluster.js';
import { Relay } from './relay.js';
import { type Spawned, spawnLogged } from './spawned.js';

const HOST = '127.0.0.1';
const CREDENTIALS = { accessKeyId: 'operator', secretAccessKey: 'not-a-secret' };
const START_MS = 120_000;

/** A real S3 server (MinIO) on this machine, and a TCP relay before it that injects faults. */
export class S3Server {
  /** A client that does not use the relay. */
  readonly client: S3;

  private constructor(
    private readonly port: number,
    private readonly running: Spawned,
    readonly relay: Relay,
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
    const server = new S3Server(port, running, await Relay.to(`${HOST}:${port}`));
    await waitFor('the S3 server', START_MS, async () => {
      if (!running.alive) throw new Error('minio has exited, or is not on PATH');
      return (await server.client.listBuckets().catch(() => null)) !== null;
    });
    await server.client.createBucket({ Bucket: 'backups' });
    return server;
  }

  /** Returns the variables with which a program uses this server. */
  environment(route: 'relay' | 'direct' = 'relay'): Record<string, string> {
    const port = route === 'relay' ? this.relay.port : this.port;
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
      no_proxy: '*',
    };
  }

  async stop(): Promise<void> {
    this.client.destroy();
    this.relay.close();
    await this.running.stop('SIGKILL');
  }
}
