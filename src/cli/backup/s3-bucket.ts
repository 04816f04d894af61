import { createHash, randomUUID } from 'node:crypto';
import process from 'node:process';
import type { Readable } from 'node:stream';
import { setTimeout as sleep } from 'node:timers/promises';

import { type CompletedPart, type CompleteMultipartUploadRequest, S3 } from '@aws-sdk/client-s3';

import { CommandError, Exit } from '../exit-code.js';
import { existing } from '../files/whole-files.js';
import { s3Settings } from './s3-settings.js';
import { ABORT_MS, type BackupFolder, type BackupSink, type BackupSource } from './storage.js';

const MIB = 1024 * 1024;
/** Most parts of an upload that are in memory. */
const PARTS_HELD = 4;
/** Pause before a request is repeated, ms. */
const AGAIN_MS = 1000;
/** Name of the metadata that identifies the upload of an object. */
const UPLOAD = 'kvs-upload';
const PRECONDITION_FAILED = 412;

export interface S3Options {
  /** Receives a sentence for the user. */
  readonly note: (text: string) => void;
  /** A connection without traffic for this time is replaced; default 30 s. */
  readonly stallMs?: number;
  /** A transfer fails after this time without progress; default 5 minutes. */
  readonly patienceMs?: number;
}

/** An error of the S3 library, or of a connection. */
interface S3Failure extends Error {
  readonly code?: string;
  readonly $metadata?: { readonly httpStatusCode?: number };
}

/** What has a name. `unknown`: HEAD was refused, as for credentials that may only write. */
type Found = { readonly upload: string | undefined } | 'absent' | 'unknown';

type WholeUpload = CompleteMultipartUploadRequest & { readonly Key: string };

/**
 * Returns the size of the part of an upload that follows `before` others. The size of a backup is
 * not known in advance and S3 allows 10,000 parts, so they grow; together they hold 2.4 TiB.
 */
export function partBytes(before: number): number {
  return Math.min(512, 8 * 2 ** Math.floor(before / 1000)) * MIB;
}

/** Backups in a bucket of S3. All methods reject with a CommandError. */
export class S3Bucket {
  /** False until a request has succeeded. Until then a failure suggests wrong settings. */
  private hasAnswered = false;

  private constructor(
    private readonly s3: S3,
    private readonly bucket: string,
    private readonly options: S3Options,
    private readonly sizeOfPart: typeof partBytes,
  ) {}

  /** Takes the credentials, the region and the endpoint from where the tools of AWS take them. */
  static async open(bucket: string, options: S3Options): Promise<S3Bucket> {
    // The warning is about later versions of the library, which an operator does not choose.
    process.env['AWS_SDK_JS_NODE_VERSION_SUPPORT_WARNING_DISABLED'] ??= 'true';
    const { client, agent: settings, partBytes: fixedBytes } = await s3Settings();
    const { stallMs = 30_000 } = options;
    // Only the agent's own timeout closes the connection to a silent proxy.
    const agent = { ...settings, timeout: stallMs };
    const requestHandler = {
      connectionTimeout: stallMs,
      socketTimeout: stallMs,
      httpAgent: agent,
      httpsAgent: agent,
    };
    // The library requests the credentials of single sign-on with `clientConfig`.
    const connections = { requestHandler, clientConfig: { requestHandler } };
    const s3 = new S3({
      ...client,
      ...connections,
      followRegionRedirects: true,
      // Not all servers accept the newer checksums. Parts have an MD5 sum, and blocks a CRC.
      requestChecksumCalculation: 'WHEN_REQUIRED',
      responseChecksumValidation: 'WHEN_REQUIRED',
      expectContinueHeader: false,
    });
    return new S3Bucket(s3, bucket, options, (before) => fixedBytes ?? partBytes(before));
  }

  /** Begins a multipart upload, whose object appears when it is complete. */
  async sink(key: string): Promise<BackupSink> {
    const { s3 } = this;
    const object = { Bucket: this.bucket, Key: key };
    const name = this.nameOf(key);
    const ending = new AbortController();
    const ask = <T>(call: (options: { abortSignal: AbortSignal }) => Promise<T>): Promise<T> =>
      this.ask(key, () => call({ abortSignal: ending.signal }), ending.signal);
    const id = randomUUID();
    const creation = { ...object, Metadata: { [UPLOAD]: id } };
    const { UploadId } = await ask((options) => s3.createMultipartUpload(creation, options));
    const upload = { ...object, UploadId };
    const parts = new Parts(this.sizeOfPart, async (PartNumber, Body) => {
      const ContentMD5 = createHash('md5').update(Body).digest('base64');
      const part = { ...upload, PartNumber, Body, ContentMD5 };
      return { PartNumber, ETag: (await ask((options) => s3.uploadPart(part, options))).ETag };
    });
    let aborting: Promise<void> | undefined;
    const abort = async (): Promise<void> => {
      ending.abort();
      // The library's pauses between its attempts ignore the signal, but take less than 1 s.
      const abortSignal = AbortSignal.timeout(ABORT_MS - 1000);
      await s3.abortMultipartUpload(upload, { abortSignal }).catch(() => {
        this.options.note(
          `an unfinished upload of ${name} could not be aborted, ` +
            'and may still take up space in the S3 bucket',
        );
      });
    };
    // The condition of the completion decides. This check only saves an upload that would fail.
    await this.refuseExisting(key, ending.signal).catch((error: unknown) =>
      abort().then(() => Promise.reject(error)),
    );
    return {
      name,
      write: (bytes) => parts.add(bytes),
      rewind: () => parts.rewind(),
      commit: async () => {
        const whole = { ...upload, MultipartUpload: { Parts: await parts.end() } };
        await this.complete(whole, id, ending.signal);
      },
      abort: () => (aborting ??= abort()),
    };
  }

  /** Every read yields the object that the first one has found, or fails. */
  source(key: string): BackupSource {
    const version: { etag?: string | undefined } = {};
    return { name: this.nameOf(key), isRepeatable: true, read: () => this.read(key, version) };
  }

  /** `prefix` is empty or ends with `/`. */
  folder(prefix: string): BackupFolder {
    const { s3, bucket: Bucket } = this;
    const within = { Bucket, Prefix: prefix, Delimiter: '/' };
    const list = async (ContinuationToken?: string): Promise<string[]> => {
      const page = await this.ask(prefix, () => s3.listObjectsV2({ ...within, ContinuationToken }));
      const files = (page.Contents ?? []).map(({ Key = '' }) => Key.slice(prefix.length));
      const next = page.NextContinuationToken;
      return next ? [...files, ...(await list(next))] : files;
    };
    return {
      name: this.nameOf(prefix),
      list: () => list(),
      remove: async (file) => {
        await this.ask(prefix + file, () => s3.deleteObject({ Bucket, Key: prefix + file }));
      },
      // The first page has 1,000 uploads. Later backups remove the others.
      removeUnfinished: async (isChosen) => {
        const { Uploads = [] } = await this.ask(prefix, () => s3.listMultipartUploads(within));
        for (const { Key = '', UploadId } of Uploads) {
          if (!isChosen(Key.slice(prefix.length))) continue;
          await this.ask(Key, () => s3.abortMultipartUpload({ Bucket, Key, UploadId }));
        }
      },
    };
  }

  /** Creates the object of the upload `id`, unless its name is taken. */
  private async complete(whole: WholeUpload, id: string, abortSignal: AbortSignal): Promise<void> {
    const { Key: key } = whole;
    const send = (condition: { IfNoneMatch?: string }): Promise<unknown> =>
      this.s3.completeMultipartUpload({ ...whole, ...condition }, { abortSignal });
    const attempt = (): Promise<unknown> =>
      send({ IfNoneMatch: '*' }).catch(async (error: S3Failure) => {
        if (error.$metadata?.httpStatusCode === PRECONDITION_FAILED)
          throw existing(this.nameOf(key));
        // Without conditional writes, only a HEAD that answers 404 shows that the name is free.
        if (!isUnsupported(error) || (await this.look(key, abortSignal)) !== 'absent') throw error;
        return send({});
      });
    // Some servers ignore the condition.
    await this.refuseExisting(key, abortSignal);
    try {
      await this.ask(key, attempt, abortSignal);
    } catch (error) {
      // If only the answer was lost, the repeated request finds no upload, or its own object.
      const isRefused = error instanceof CommandError && error.exitCode === Exit.Refused;
      const found = isRefused ? await this.look(key, abortSignal) : 'unknown';
      if (typeof found !== 'object' || found.upload !== id) throw error;
    }
  }

  private async refuseExisting(key: string, abortSignal: AbortSignal): Promise<void> {
    if (typeof (await this.look(key, abortSignal)) === 'object') throw existing(this.nameOf(key));
  }

  private look(key: string, abortSignal: AbortSignal): Promise<Found> {
    const head = (): Promise<Found> =>
      this.s3.headObject({ Bucket: this.bucket, Key: key }, { abortSignal }).then(
        ({ Metadata }) => ({ upload: Metadata?.[UPLOAD] }),
        (error: S3Failure) => {
          if (isPassing(error)) throw error;
          return error.$metadata?.httpStatusCode === 404 ? 'absent' : 'unknown';
        },
      );
    return this.ask(key, head, abortSignal);
  }

  /** Resumes at the next byte if a connection fails. */
  private async *read(
    key: string,
    version: { etag?: string | undefined },
  ): AsyncGenerator<Uint8Array> {
    let progressMs = performance.now();
    for (let at = 0, end = Infinity; at < end;) {
      const range = at > 0 && { Range: `bytes=${at}-` };
      const request = { Bucket: this.bucket, Key: key, IfMatch: version.etag, ...range };
      const answer = await this.ask(key, () => this.s3.getObject(request));
      version.etag ??= answer.ETag;
      end = at + (answer.ContentLength ?? Infinity);
      try {
        for await (const chunk of answer.Body as Readable as AsyncIterable<Buffer>) {
          at += chunk.length;
          yield chunk;
          progressMs = performance.now();
        }
        return;
      } catch (error) {
        await this.pauseAfter(error as S3Failure, key, progressMs);
      }
    }
  }

  /** Repeats a request for longer than the library does, because much work may depend on it. */
  private async ask<T>(key: string, call: () => Promise<T>, ending?: AbortSignal): Promise<T> {
    for (const startMs = performance.now(); ;) {
      try {
        const answer = await call();
        this.hasAnswered = true;
        return answer;
      } catch (error) {
        ending?.throwIfAborted();
        if (error instanceof CommandError) throw error;
        await this.pauseAfter(error as S3Failure, key, startMs, ending);
      }
    }
  }

  /** Throws unless another attempt is worthwhile. `progressMs`: the time of the last progress. */
  private async pauseAfter(
    error: S3Failure,
    key: string,
    progressMs: number,
    signal?: AbortSignal,
  ): Promise<void> {
    const { note, patienceMs = 300_000 } = this.options;
    const failure = translated(error, this.nameOf(key));
    const isPatient = this.hasAnswered && performance.now() - progressMs < patienceMs;
    if (!isPatient || !isPassing(error)) throw failure;
    note(`trying again: ${failure.message}`);
    await sleep(AGAIN_MS, null, { signal });
  }

  private nameOf(key: string): string {
    return `s3://${this.bucket}/${key}`;
  }
}

/** Cuts bytes into parts, and sends several at a time. */
class Parts {
  private sent: Promise<CompletedPart>[] = [];
  private part: Buffer;
  private filled = 0;

  constructor(
    private readonly sizeOfPart: typeof partBytes,
    private readonly send: (number: number, bytes: Buffer) => Promise<CompletedPart>,
  ) {
    this.part = Buffer.allocUnsafe(sizeOfPart(0));
  }

  async add(bytes: Uint8Array): Promise<void> {
    for (let at = 0; at < bytes.length;) {
      const some = bytes.subarray(at, at + this.part.length - this.filled);
      this.part.set(some, this.filled);
      this.filled += some.length;
      at += some.length;
      if (this.filled < this.part.length) return;
      this.flush();
      await this.sent.at(-PARTS_HELD);
      this.begin();
    }
  }

  /** Begins again with the first part, which replaces the former part of that number. */
  async rewind(): Promise<void> {
    await Promise.all(this.sent);
    this.sent = [];
    this.begin();
  }

  end(): Promise<CompletedPart[]> {
    if (this.filled > 0) this.flush();
    return Promise.all(this.sent);
  }

  private begin(): void {
    this.part = Buffer.allocUnsafe(this.sizeOfPart(this.sent.length));
    this.filled = 0;
  }

  private flush(): void {
    const sending = this.send(this.sent.length + 1, this.part.subarray(0, this.filled));
    // The part may fail before it is awaited, which must not be unhandled.
    sending.catch(() => undefined);
    this.sent.push(sending);
  }
}

/** True if a connection has failed, or if the server asks for another attempt. */
function isPassing(error: S3Failure): boolean {
  if (isUnsupported(error)) return false;
  const status = error.$metadata?.httpStatusCode ?? 0;
  return status < 300 || status === 429 || status >= 500 || error.name === 'RequestTimeout';
}

function isUnsupported({ name, $metadata }: S3Failure): boolean {
  return $metadata?.httpStatusCode === 501 || name === 'NotImplemented';
}

function translated(error: S3Failure, target: string): CommandError {
  const status = error.$metadata?.httpStatusCode;
  const what = `${target}: ${error.message || (error.code ?? error.name)}`;
  if (status === 401 || status === 403 || error.name === 'CredentialsProviderError') {
    const hint = 'check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, the AWS profile or the role';
    // Providers that need the bucket in the host name answer with 403.
    const more = 'and its permissions; some servers need AWS_S3_ADDRESSING_STYLE=virtual';
    return new CommandError('S3_DENIED', what, `${hint}, ${more}`, Exit.NotAllowed);
  }
  if (isPassing(error)) {
    const hint = 'check the network, AWS_ENDPOINT_URL, AWS_REGION, and HTTPS_PROXY or HTTP_PROXY';
    return new CommandError('S3_UNAVAILABLE', what, hint, Exit.Unavailable);
  }
  if (status === PRECONDITION_FAILED) {
    const replaced = `${target} was replaced while it was read`;
    return new CommandError('BAD_BACKUP', replaced, 'use another backup', Exit.Refused);
  }
  if (error.name === 'NoSuchKey') {
    const hint = 'check the name; a folder ends with /';
    return new CommandError('FILE_NOT_FOUND', `there is no object ${target}`, hint, Exit.Refused);
  }
  if (isUnsupported(error)) {
    const hint = 'on a server without conditional writes, allow s3:GetObject and s3:ListBucket';
    return new CommandError('S3_REFUSED', what, hint, Exit.Refused);
  }
  const hint =
    error.name === 'InvalidPart'
      ? 'some S3 servers need upload parts of equal size: set KVS_S3_PART_SIZE'
      : 'check the bucket, AWS_ENDPOINT_URL, AWS_REGION and AWS_S3_ADDRESSING_STYLE';
  return new CommandError('S3_REFUSED', `${what} (${error.name})`, hint, Exit.Refused);
}
