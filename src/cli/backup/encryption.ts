// Encrypted backups are files of age (https://age-encryption.org/v1) whose passphrase is the key.
// A key pair would not authenticate them, because its public half suffices to write a file (S3).
import { randomBytes } from 'node:crypto';
import { readFile } from 'node:fs/promises';

import { Decrypter, Encrypter } from 'age-encryption';

import { CommandError, Exit } from '../exit-code.js';
import { refuseExisting, writeFiles } from '../files/whole-files.js';
import { AGE_START } from './blocks.js';
import type { BackupSink, BackupSource } from './storage.js';

const KEY = /^KVS-BACKUP-KEY-[\da-f]{64}$/;
/** Cost of scrypt. It is low, because 256 random bits cannot be guessed. */
const WORK_FACTOR = 10;
/** The only header that is accepted. Another one could make the library use gigabytes. */
const HEADER = new RegExp(`^${AGE_START}-> scrypt \\S{22} ${WORK_FACTOR}\n\\S{43}\n--- \\S{43}\n`);
const HEADER_BYTES = 150;

/** Writes a new key. Refuses a file that exists. */
export function createKey(path: string): void {
  refuseExisting(path);
  writeFiles({ path, text: `KVS-BACKUP-KEY-${randomBytes(32).toString('hex')}\n` });
}

/** Encrypts and authenticates backups. */
export class BackupKey {
  private constructor(private readonly secret: string) {}

  static async read(file: string): Promise<BackupKey> {
    const text = await readFile(file, 'utf8').catch((error: Error) => {
      throw Object.assign(error, { path: file });
    });
    if (KEY.test(text.trim())) return new BackupKey(text.trim());
    const hint = 'name a file that `kvs-client backup keygen` has made';
    throw CommandError.usage(`${file} is not a backup key`, hint);
  }

  /** A failure of `sink` may be reported only by a later call. */
  encrypting(sink: BackupSink): BackupSink {
    const encrypter = new Encrypter();
    encrypter.setPassphrase(this.secret);
    encrypter.setScryptWorkFactor(WORK_FACTOR);
    const aborted = new AbortController();
    const begin = () => {
      const { readable, writable } = new TransformStream<Uint8Array, Uint8Array>();
      const stored = (async () => {
        for await (const chunk of await encrypter.encrypt(readable)) {
          aborted.signal.throwIfAborted();
          await sink.write(chunk);
        }
      })();
      // A failure also closes the writer, whose next call then reports it.
      stored.catch(() => undefined);
      const writer = writable.getWriter();
      return {
        write: (bytes: Uint8Array) => writer.write(bytes).catch(() => stored),
        end: () => writer.close().finally(() => stored),
      };
    };
    let file = begin();
    const rewind = async (): Promise<void> => {
      await file.end();
      await sink.rewind!();
      file = begin();
    };
    return {
      name: sink.name,
      write: (bytes) => file.write(bytes),
      ...(sink.rewind && { rewind }),
      commit: () => file.end().then(() => sink.commit()),
      abort() {
        aborted.abort();
        return sink.abort();
      },
    };
  }

  /** The result yields only bytes that were written with this key, and throws BAD_BACKUP. */
  decrypting(source: BackupSource): BackupSource {
    const { name, isRepeatable } = source;
    return { name, isRepeatable, isAuthenticated: true, read: () => this.decrypt(source) };
  }

  private async *decrypt(source: BackupSource): AsyncGenerator<Uint8Array> {
    const decrypter = new Decrypter();
    decrypter.addPassphrase(this.secret);
    const chunks = withCheckedHeader(source);
    let sourceFailure: unknown;
    const encrypted = new ReadableStream<Uint8Array>({
      async pull(controller) {
        const { done, value } = await chunks.next().catch((error: unknown) => {
          throw (sourceFailure = error);
        });
        if (done === true) controller.close();
        else controller.enqueue(value);
      },
    });
    let problem = OTHER_KEY;
    try {
      const plain = await decrypter.decrypt(encrypted);
      problem = 'is not complete, or was changed after it was written';
      yield* plain;
    } catch {
      throw sourceFailure ?? refusal(source, problem);
    } finally {
      // Not awaited, because a read from a silent pipe may be pending.
      chunks.return(undefined).catch(() => undefined);
    }
  }
}

const OTHER_KEY = 'was not encrypted with this key, or its beginning is damaged';

async function* withCheckedHeader(source: BackupSource): AsyncGenerator<Uint8Array> {
  let head = '';
  for await (const chunk of source.read()) {
    head += Buffer.from(chunk.subarray(0, HEADER_BYTES - head.length)).toString('latin1');
    if (head.length === HEADER_BYTES && !HEADER.test(head)) break;
    yield chunk;
  }
  if (HEADER.test(head)) return;
  if (head.startsWith(AGE_START)) throw refusal(source, OTHER_KEY);
  const hint = 'if you trust this backup, leave out --backup-key-file and KVS_BACKUP_KEY_FILE';
  throw refusal(source, 'is not encrypted, so the key cannot authenticate it', hint);
}

function refusal({ name }: BackupSource, problem: string, hint?: string): CommandError {
  const usual = problem === OTHER_KEY ? 'check --backup-key-file' : 'use another backup';
  return new CommandError('BAD_BACKUP', `${name} ${problem}`, hint ?? usual, Exit.Refused);
}
