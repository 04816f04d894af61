import { X509Certificate } from 'node:crypto';
import { readdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { createSecureContext } from 'node:tls';

import { commandText } from '../../core/common/advice.js';
import { clock } from '../../runtime/clock.js';
import { KvsError } from '../../runtime/kvs-error.js';
import { type Chain, endOf, pathToRoot } from './chain.js';

/** Shortest interval between two looks for changed files, ms. */
const LOOK_MS = 400;
/** Files that change while they are read are read again this many times. */
const ATTEMPTS = 10;
const PAUSE_MS = 20;
const CA = 'ca.crt';
const CLIENT = /^client\.(.+)\.crt$/;

/** The content of the files, as PEM text. */
export interface Pem {
  readonly ca: string;
  /** Absent for a client that has a token instead. */
  readonly cert?: string;
  readonly key?: string;
}

/** Reports a problem with the certificates, or with the level `info` that new ones are in use. */
export type OnProblem = (what: string, level?: 'warn' | 'info') => void;

/** A certificate of the directory that is in use. */
export interface Validity {
  readonly file: string;
  /** Wall clock, ms since 1970. */
  readonly endsMs: number;
}

/**
 * The certificates of one process: `ca.crt` and its own certificate with the key. Changed files are
 * read again when a connection needs them. Files that do not fit together are ignored until they
 * do, because they are replaced one after the other.
 */
export class CertificateFiles {
  private pem: Pem;
  private stamp: string;
  private lookedMs = clock.now();
  private said = '';
  /** Subject of the certificate in use; '' if there is none. */
  private subject = '';
  /** When certificates of other processes expire, by the files of that version; 0: not accepted. */
  private readonly accepted = new WeakMap<
    Chain,
    { readonly version: number; readonly endsMs: number }
  >();
  /** The certificates in `ca.crt`. */
  private trusted: Chain = [];
  private ends: readonly Validity[] = [];
  /** Counts the changes. */
  version = 0;

  private constructor(
    readonly directory: string,
    /** Name of the process's own files without `.crt` and `.key`; '' if it has none. */
    readonly own: string,
    /** Receives what became of changed files. */
    private readonly onProblem: OnProblem,
  ) {
    for (let left = ATTEMPTS; ; left -= 1) {
      this.stamp = this.stampNow();
      try {
        this.pem = this.read();
        return;
      } catch (error) {
        // The files may be being replaced.
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, PAUSE_MS);
        if (left === 0 || this.stampNow() === this.stamp) throw error;
      }
    }
  }

  /** Opens the files of a daemon. Throws `CERTIFICATES`. */
  static ofNode(directory: string, onProblem: OnProblem): CertificateFiles {
    return new CertificateFiles(directory, 'node', onProblem);
  }

  /**
   * Opens the files of a client. `user`: '' selects the only client certificate. `hasToken`: the
   * client needs no certificate. Throws `CERTIFICATES`.
   */
  static ofClient(directory: string, user: string, hasToken: boolean): CertificateFiles {
    const own = hasToken ? '' : `client.${user === '' ? onlyClientIn(directory) : user}`;
    return new CertificateFiles(directory, own, () => undefined);
  }

  /** Identifies these files within the process. */
  get name(): string {
    return `${this.directory} ${this.own}`;
  }

  /** Returns the newest content. */
  get content(): Pem {
    this.look();
    return this.pem;
  }

  /** True if the certificates of another process are valid now, by the newest files. */
  accepts(chain: Chain): boolean {
    this.look();
    const known = this.accepted.get(chain);
    const now = clock.wallMs();
    if (known?.version === this.version) return now < known.endsMs;
    const path = pathToRoot(chain, this.trusted);
    const endsMs = path === null ? 0 : endOf(path);
    this.accepted.set(chain, { version: this.version, endsMs });
    return now < endsMs;
  }

  /** When the first certificate in use of each file expires. */
  get validity(): readonly Validity[] {
    this.look();
    return this.ends;
  }

  /** Reads the files again if they have changed. Returns true if their new content is in use. */
  look(): boolean {
    const now = clock.now();
    if (now - this.lookedMs < LOOK_MS) return false;
    this.lookedMs = now;
    const stamp = this.stampNow();
    if (stamp === this.stamp) return false;
    try {
      this.pem = this.read();
    } catch (error) {
      const { message } = error as Error;
      if (message !== this.said) this.onProblem(`${message}; the former certificates stay in use`);
      this.said = message;
      return false;
    }
    this.stamp = stamp;
    this.said = '';
    this.version += 1;
    this.onProblem(`the changed certificates in ${this.directory} are in use from now on`, 'info');
    return true;
  }

  private get names(): readonly string[] {
    return this.own === '' ? [CA] : [CA, `${this.own}.crt`, `${this.own}.key`];
  }

  /** Differs after any of the files was replaced. */
  private stampNow(): string {
    return this.names
      .map((name) => {
        try {
          const { ino, mtimeMs, size } = statSync(join(this.directory, name));
          return `${ino} ${mtimeMs} ${size}`;
        } catch (error) {
          // `read` reports it.
          return String((error as NodeJS.ErrnoException).code);
        }
      })
      .join();
  }

  private read(): Pem {
    const [ca, cert, key] = this.names.map((name) => textOf(this.directory, name));
    const pem = { ca: ca!, ...(cert !== undefined && key !== undefined && { cert, key }) };
    try {
      // Throws if a file is not PEM, or if the key belongs to another certificate.
      createSecureContext(pem);
    } catch (error) {
      const what = `the certificates in ${this.directory} cannot be used`;
      throw unusable(`${what}: ${(error as Error).message}`);
    }
    const trusted = certificatesIn(pem.ca);
    if (trusted.length === 0) throw unusable(`${join(this.directory, CA)} has no certificate`);
    if (pem.cert === undefined) this.ends = [{ file: CA, endsMs: endOf(trusted.slice(0, 1)) }];
    else {
      const path = this.ownPath(certificatesIn(pem.cert), trusted);
      this.ends = [
        { file: CA, endsMs: endOf(path.filter((one) => trusted.includes(one))) },
        { file: `${this.own}.crt`, endsMs: endOf(path.filter((one) => !trusted.includes(one))) },
      ];
    }
    this.trusted = trusted;
    return pem;
  }

  /** Returns the path to the root. Throws if every other process would refuse the certificates. */
  private ownPath(chain: Chain, trusted: Chain): Chain {
    const file = `${this.own}.crt`;
    const whose = this.kind === 'node' ? [] : [this.own.slice('client.'.length)];
    const words = [`create-${this.kind}`, ...whose, '--force', '--certs-dir', this.directory];
    const renew = `create it again with ${commandText('kvs-client cert', ...words)}`;
    const own = chain[0]!;
    const path = pathToRoot(chain, trusted);
    const expired = (path ?? [own]).find((one) => endOf([one]) <= clock.wallMs());
    if (expired !== undefined) {
      const what = `${expired === own ? '' : 'a CA of '}${file} expired on ${expired.validTo}`;
      throw KvsError.ofProcess('CERTIFICATES', what, renew);
    }
    if (path === null) {
      const what = `${file} is from a CA that is not in ca.crt of the same directory`;
      const hint = `${renew}, or append the certificates of its intermediate CAs to it`;
      throw KvsError.ofProcess('CERTIFICATES', what, hint);
    }
    // The id of a server is bound to the name.
    const { subject } = own;
    if (this.kind === 'node' && this.subject !== '' && subject !== this.subject) {
      const [name, former] = [subject, this.subject].map((one) => one.split('\n').at(-1));
      const what = `${file} is for another host: its subject is ${name}, but was ${former} before`;
      throw KvsError.ofProcess('CERTIFICATES', what, renew);
    }
    this.subject = subject;
    return path;
  }

  private get kind(): 'node' | 'client' {
    return this.own === 'node' ? 'node' : 'client';
  }
}

function textOf(directory: string, name: string): string {
  const path = join(directory, name);
  try {
    return readFileSync(path, 'utf8');
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    throw unusable(`${path} ${code === 'ENOENT' ? 'does not exist' : `cannot be read (${code})`}`);
  }
}

function onlyClientIn(directory: string): string {
  let names: string[];
  try {
    names = readdirSync(directory);
  } catch {
    throw unusable(`there is no directory ${directory}`);
  }
  const users = names.flatMap((name) => CLIENT.exec(name)?.[1] ?? []);
  if (users.length === 1) return users[0]!;
  if (users.length === 0) throw unusable(`${directory} has no certificate of a client`);
  throw KvsError.ofProcess(
    'CERTIFICATES',
    `${directory} has certificates of several clients: ${users.toSorted().join(', ')}`,
    'select one with --user',
  );
}

/** Returns the certificates of a PEM text, which may hold several. */
export function certificatesIn(pem: string): X509Certificate[] {
  const all = pem.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g) ?? [];
  return all.map((one) => new X509Certificate(one));
}

function unusable(what: string): KvsError {
  const hint = 'make certificates with `kvs-client cert`, and name their directory (--certs-dir)';
  return KvsError.ofProcess('CERTIFICATES', what, hint);
}
