// Backups in a real S3 server, behind a proxy that cuts and stalls connections.
import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';
import { buffer } from 'node:stream/consumers';
import { fileURLToPath } from 'node:url';

import { expect, jest, test } from '@jest/globals';

import { partBytes, S3Bucket, type S3Options } from '../../../src/cli/backup/s3-bucket.js';
import { fileOf } from '../../../src/cli/backup/series.js';
import { LocalCluster, waitFor } from '../../../src/tools/harness/local-cluster.js';
import { faultAt } from '../../../src/tools/harness/relay.js';
import { S3Server } from '../../../src/tools/harness/s3-server.js';
import { afterTest, clientOf, temporaryDirectory } from '../support.js';
import { describeWith } from '../view-stores/shared.js';

jest.setTimeout(300_000);

const CLIENT = fileURLToPath(new URL('../../../bin/kvs-client.js', import.meta.url));
const MIB = 1024 * 1024;
const Bucket = 'backups';

async function startS3(): Promise<S3Server> {
  const s3 = await S3Server.start(temporaryDirectory());
  afterTest(() => s3.stop());
  return s3;
}

function bucketOf(s3: S3Server, options: Partial<S3Options> = {}): Promise<S3Bucket> {
  const before = { ...process.env };
  const variables = s3.environment();
  Object.assign(process.env, variables);
  afterTest(() => {
    for (const name of Object.keys(variables)) delete process.env[name];
    Object.assign(process.env, before);
  });
  return S3Bucket.open(Bucket, { note: () => undefined, ...options });
}

/** Its commands have the variables that `environment` has when they start. */
async function startCluster(environment: Record<string, string>): Promise<LocalCluster> {
  const cluster = new LocalCluster({
    directory: temporaryDirectory(),
    // The commands run as processes, because they take their credentials from the environment.
    clientEnvironment: environment,
  });
  afterTest(() => cluster.killAll());
  await cluster.start(1);
  await cluster.settled(1);
  return cluster;
}

async function run(cluster: LocalCluster, ...args: string[]): Promise<Record<string, unknown>> {
  const { code, stdout, stderr } = await cluster.client([...args, '-o', 'json']);
  if (code !== 0) throw new Error(`${args.join(' ')} ended with ${code}: ${stderr}`);
  return JSON.parse(stdout.toString()) as Record<string, unknown>;
}

async function contentsOf({ client }: S3Server): Promise<Record<'objects' | 'uploads', unknown[]>> {
  const { Contents = [] } = await client.listObjectsV2({ Bucket });
  const { Uploads = [] } = await client.listMultipartUploads({ Bucket });
  const objects = Contents.map(({ Key }) => `s3://${Bucket}/${Key}`);
  return { objects, uploads: Uploads.map(({ Key }) => Key) };
}

test('10,000 parts hold 2.4 TiB, and none is larger than a 250th of those before it', () => {
  let total = 0;
  for (let before = 0; before < 10_000; before += 1) {
    expect(partBytes(before)).toBeLessThanOrEqual(Math.max(8 * MIB, total / 250));
    total += partBytes(before);
  }
  expect(total / 2 ** 40).toBeGreaterThan(2.4);
});

describeWith('minio')('with an S3 server', () => {
  test('a lost cluster comes back through cut connections, also after its replacement was saved', async () => {
    const s3 = await startS3();
    const environment = s3.environment();
    const [lost, next] = await Promise.all([startCluster(environment), startCluster(environment)]);
    const from = await clientOf(lost);
    // MinIO lists unfinished uploads only for a whole bucket.
    const folder = `s3://${Bucket}/`;
    const { clusterId } = await lost.status();
    const killed = [fileOf(clusterId, 0), fileOf('other', 0)];
    for (const Key of killed) await s3.client.createMultipartUpload({ Bucket, Key });
    await run(lost, 'backup', folder);
    const values = Array.from({ length: 20 }, () => randomBytes(1_000_000));
    for (const [at, value] of values.entries()) await from.set(`${at}`, value);
    s3.relay.fault = faultAt('up', 'cut', 4 * MIB, 12 * MIB);
    const { file } = await run(lost, 'backup', folder, '--keep', '1');
    expect(s3.relay.hits).toBe(2);
    expect(await contentsOf(s3)).toEqual({ objects: [file], uploads: [killed[1]] });
    expect((await lost.client(['backup', String(file)])).stderr).toContain('FILE_EXISTS');
    expect(await run(lost, 'backup', 'verify', folder)).toMatchObject({ file, records: 20 });

    // The job is stopped while its upload hangs.
    s3.relay.fault = faultAt('up', 'stall', MIB);
    const env = { ...process.env, ...environment, KVS_LEADER: lost.leaderAddress };
    const job = spawn(process.execPath, [CLIENT, 'backup', folder], { env, stdio: 'ignore' });
    afterTest(() => void job.kill('SIGKILL'));
    await waitFor('the upload to hang', 120_000, () => s3.relay.hits === 3);
    job.kill('SIGTERM');
    expect(await once(job, 'exit')).toEqual([130, null]);
    expect(await contentsOf(s3)).toEqual({ objects: [file], uploads: [killed[1]] });
    await lost.killAll();

    await run(next, 'backup', folder, '--keep', '1');
    const refused = await next.client(['restore', folder]);
    expect(refused).toMatchObject({ code: 1, stderr: expect.stringContaining(String(file)) });
    s3.relay.fault = faultAt('down', 'cut', 10 * MIB, 30 * MIB);
    expect(await run(next, 'restore', String(file))).toMatchObject({ records: 20 });
    expect(s3.relay.hits).toBe(5);
    const to = await clientOf(next);
    for (const [at, value] of values.entries()) {
      expect((await to.get(`${at}`))?.value.equals(value)).toBe(true);
    }

    const fails = async (target: string, code: number, name: string): Promise<void> => {
      const told = await next.client(['backup', 'verify', target]);
      const line = new RegExp(`^kvs-client: ${name}: .*\n$`);
      expect(told).toMatchObject({ code, stderr: expect.stringMatching(line) });
    };
    await fails('s3://missing/key', 1, 'S3_REFUSED');
    const { AWS_ACCESS_KEY_ID: id, AWS_SECRET_ACCESS_KEY: secret } = environment;
    Object.assign(environment, { AWS_SECRET_ACCESS_KEY: 'wrong' });
    await fails(folder, 7, 'S3_DENIED');
    Object.assign(environment, { AWS_ACCESS_KEY_ID: '', AWS_SECRET_ACCESS_KEY: '' });
    await fails(folder, 7, 'S3_DENIED');
    const profile = join(temporaryDirectory(), 'config');
    const lines = [`aws_access_key_id=${id}`, `aws_secret_access_key=${secret}`];
    const endpoint = `endpoint_url=${environment['AWS_ENDPOINT_URL_S3']}`;
    writeFileSync(profile, ['[profile backups]', ...lines, endpoint].join('\n'));
    const named = { AWS_PROFILE: 'backups', AWS_CONFIG_FILE: profile };
    Object.assign(environment, named, { AWS_ENDPOINT_URL_S3: '' });
    await fails(`${folder}missing`, 1, 'FILE_NOT_FOUND');
    Object.assign(environment, { AWS_ENDPOINT_URL_S3: 'http://127.0.0.1:1' });
    await fails(folder, 5, 'S3_UNAVAILABLE');
  });

  test('transfers survive stalls, an outage, a new attempt and a lost answer', async () => {
    const s3 = await startS3();
    const notes: string[] = [];
    const bucket = await bucketOf(s3, { stallMs: 2000, note: (text) => notes.push(text) });
    const bytes = randomBytes(2 * partBytes(0));
    const sink = await bucket.sink('a b/ü');
    s3.relay.fault = () => (notes.length === 0 ? 'cut' : null);
    await sink.write(randomBytes(3 * partBytes(0) + 1));
    await sink.rewind!();
    expect(notes[0]).toContain('trying again');
    const stall = faultAt('up', 'stall', MIB);
    let [isCompleting, isLost] = [false, false];
    s3.relay.fault = (way, some) => {
      isCompleting ||= some.includes('<CompleteMultipartUpload');
      if (way === 'up' || !isCompleting || isLost) return stall(way, some);
      isLost = true;
      return 'cut';
    };
    await sink.write(bytes);
    await sink.commit();
    expect(isLost).toBe(true);
    expect(await bucket.folder('a b/').list()).toEqual(['ü']);

    const source = bucket.source('a b/ü');
    s3.relay.fault = faultAt('down', 'stall', MIB);
    expect((await buffer(source.read())).equals(bytes)).toBe(true);
    await s3.client.putObject({ Bucket, Key: 'a b/ü', Body: 'another' });
    await expect(buffer(source.read())).rejects.toMatchObject({ code: 'BAD_BACKUP' });

    const failing = await (await bucketOf(s3, { patienceMs: 1 })).sink('failing');
    s3.relay.fault = () => 'cut';
    await failing.write(bytes);
    await expect(failing.commit()).rejects.toMatchObject({ code: 'S3_UNAVAILABLE' });
    s3.relay.fault = null;
    await failing.abort();
    expect(await contentsOf(s3)).toEqual({ objects: [`s3://${Bucket}/a b/ü`], uploads: [] });
  });
});
