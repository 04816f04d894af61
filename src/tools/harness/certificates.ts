import { spawnSync } from 'node:child_process';
import process from 'node:process';
import { fileURLToPath } from 'node:url';

const HERE = '127.0.0.1';
const CLIENT = fileURLToPath(new URL('../../../bin/kvs-client.js', import.meta.url));

/**
 * Creates the certificates of a cluster on these hosts and of one client, `root`, with the real
 * `kvs-client cert`. Returns their directory.
 */
export function makeCertificates(directory: string, hosts: readonly string[] = [HERE]): string {
  for (const args of [['create-ca'], ['create-node', ...hosts], ['create-client', 'root']]) {
    const argv = [CLIENT, '--certs-dir', directory, 'cert', ...args];
    const { status, stderr } = spawnSync(process.execPath, argv, { encoding: 'utf8' });
    if (status !== 0) throw new Error(`kvs-client cert ${args.join(' ')}: ${stderr}`);
  }
  return directory;
}
