// A backup never overwrites another one, whatever the storage supports or permits.
import { once } from 'node:events';
import fs, { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { createServer, type Server } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';
import { text } from 'node:stream/consumers';

import { afterEach, beforeEach, describe, expect, jest, test } from '@jest/globals';

import { S3Bucket } from '../../src/cli/backup/s3-bucket.js';
import type { BackupSink } from '../../src/cli/backup/storage.js';

const link = jest.fn(fs.promises.link);
jest.unstable_mockModule('node:fs/promises', () => ({ ...fs.promises, link }));
const { localSink } = await import('../../src/cli/backup/storage.js');

/** Resolves to `saved`, or to the code of the refusal. */
async function save(sink: BackupSink, content: string): Promise<string> {
  try {
    await sink.write(Buffer.from(content));
    await sink.commit();
    return 'saved';
  } catch (error) {
    await sink.abort();
    return (error as { code: string }).code;
  }
}

describe('in a directory', () => {
  let directory: string;
  let file: string;
  beforeEach(() => {
    directory = mkdtempSync(join(tmpdir(), 'kvs-overwrite-'));
    file = join(directory, 'a.kvs');
  });
  afterEach(() => rmSync(directory, { recursive: true }));

  test('only one of the backups that end together gets the name', async () => {
    const sinks = await Promise.all(Array.from({ length: 16 }, () => localSink(file)));
    const outcomes = await Promise.all(sinks.map((sink, index) => save(sink, `${index}`)));
    expect(outcomes.filter((one) => one !== 'FILE_EXISTS')).toEqual(['saved']);
    expect(readFileSync(file, 'utf8')).toBe(`${outcomes.indexOf('saved')}`);
    expect(readdirSync(directory)).toEqual(['a.kvs']);
  });

  test('a file system without hard links takes the first backup only', async () => {
    const unsupported = Object.assign(new Error('link'), { code: 'EPERM' });
    link.mockRejectedValueOnce(unsupported).mockRejectedValueOnce(unsupported);
    const [first, second] = [await localSink(file), await localSink(file)];
    expect([await save(first, '1'), await save(second, '2')]).toEqual(['saved', 'FILE_EXISTS']);
    expect(readFileSync(file, 'utf8')).toBe('1');
    expect(readdirSync(directory)).toEqual(['a.kvs']);
  });
});

describe('in S3', () => {
  interface Provider {
    /** What it does with `If-None-Match`. */
    readonly condition: 'honoured' | 'ignored' | 'unsupported';
    /** The status of every HEAD, instead of the true one. */
    readonly head?: number;
    readonly losesAnswer?: boolean;
  }

  let server: Server;
  let object: { content: string; upload: string } | null;

  async function sinkAt({ condition, head, losesAnswer }: Provider): Promise<BackupSink> {
    const draft = { content: '', upload: '' };
    server = createServer(async (request, response) => {
      const [{ method, url, headers }, body] = [request, await text(request)];
      const send = (status: number, xml = ''): void => {
        const about = {
          etag: 'e',
          connection: 'close',
          'x-amz-meta-kvs-upload': object?.upload ?? '',
        };
        response.writeHead(status, about).end(xml);
      };
      const refuse = (status: number, code: string): void =>
        send(status, `<Error><Code>${code}</Code></Error>`);
      if (method === 'HEAD') return send(head ?? (object === null ? 404 : 200));
      if (method === 'PUT') draft.content = body;
      if (method !== 'POST') return send(200);
      if (url!.includes('?uploads')) {
        draft.upload = String(headers['x-amz-meta-kvs-upload']);
        return send(200, '<Result><UploadId>u</UploadId></Result>');
      }
      if (headers['if-none-match'] === '*') {
        if (condition === 'unsupported') return refuse(501, 'NotImplemented');
        if (condition === 'honoured' && object !== null) return refuse(412, 'PreconditionFailed');
      }
      object = draft;
      if (losesAnswer === true) request.socket.destroy();
      else send(200, '<Result><ETag>e</ETag></Result>');
    });
    await once(server.listen(0, '127.0.0.1'), 'listening');
    jest.replaceProperty(process, 'env', {
      AWS_ENDPOINT_URL: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
      AWS_ACCESS_KEY_ID: 'id',
      AWS_SECRET_ACCESS_KEY: 'secret',
      AWS_REGION: 'us-east-1',
      AWS_CONFIG_FILE: '/dev/null',
      AWS_SHARED_CREDENTIALS_FILE: '/dev/null',
      AWS_EC2_METADATA_DISABLED: 'true',
    });
    return (await S3Bucket.open('backups', { note: () => undefined })).sink('a.kvs');
  }

  beforeEach(() => void (object = null));
  afterEach(() => {
    jest.restoreAllMocks();
    server.close();
  });

  test.each<[Provider, string]>([
    [{ condition: 'honoured', head: 403 }, 'FILE_EXISTS'],
    // The other backup ends between HEAD and the completion.
    [{ condition: 'honoured', head: 404 }, 'FILE_EXISTS'],
    [{ condition: 'ignored' }, 'FILE_EXISTS'],
    [{ condition: 'unsupported' }, 'FILE_EXISTS'],
    [{ condition: 'unsupported', head: 403 }, 'S3_REFUSED'],
  ])('%j keeps an object that appears during the upload', async (provider, code) => {
    const sink = await sinkAt(provider);
    object = { content: 'former', upload: 'other' };
    expect([await save(sink, 'new'), object.content]).toEqual([code, 'former']);
  });

  test.each<Provider>([
    { condition: 'honoured', head: 403 },
    { condition: 'honoured', losesAnswer: true },
    { condition: 'unsupported' },
    { condition: 'unsupported', losesAnswer: true },
  ])('%j takes a backup with a free name', async (provider) => {
    expect([await save(await sinkAt(provider), 'new'), object?.content]).toEqual(['saved', 'new']);
  });
});
