import { Buffer } from 'node:buffer';
import { createHash, type X509Certificate } from 'node:crypto';
import { createSecureContext } from 'node:tls';

import { clock } from '../../runtime/clock.js';
import { KvsError } from '../../runtime/kvs-error.js';
import { certificatesIn, type Pem } from './certificate-files.js';
import { type Chain, endOf } from './chain.js';

/** Certificates as PEM text or its bytes. Without `ca`, the roots that Node.js trusts are used. */
export interface PemOptions {
  readonly ca?: string | Uint8Array | undefined;
  readonly cert?: string | Uint8Array | undefined;
  readonly key?: string | Uint8Array | undefined;
}

const CONTENT = 'pass the content of the file, such as readFileSync(path), not its path';

/** Certificates that the application has passed. They never change. */
export class GivenCertificates {
  readonly name: string;
  readonly content: Partial<Pem> = {};
  readonly version = 0;

  /** Throws `CERTIFICATES` if they cannot be used. */
  constructor(options: PemOptions) {
    for (const part of ['ca', 'cert', 'key'] as const) {
      const given = options[part];
      if (given === undefined) continue;
      const text = typeof given === 'string' ? given : Buffer.from(given).toString();
      if (!text.includes('-----BEGIN ')) throw unusable(`tls.${part} is not PEM text`, CONTENT);
      Object.assign(this.content, { [part]: text });
    }
    check(this.content);
    this.name = createHash('sha256').update(JSON.stringify(this.content)).digest('hex');
  }

  look(): boolean {
    return false;
  }

  /** The handshake has checked the chain, so only its expiry is left to check. */
  accepts(chain: Chain): boolean {
    return clock.wallMs() < endOf(chain.slice(0, 1));
  }
}

function check(pem: Partial<Pem>): void {
  const { ca, cert, key } = pem;
  if ((cert === undefined) !== (key === undefined)) {
    const [given, missing] = cert === undefined ? ['key', 'cert'] : ['cert', 'key'];
    throw unusable(`tls.${given} is given without tls.${missing}`, 'pass both, or a token instead');
  }
  if (ca !== undefined) firstIn('ca', ca);
  if (cert === undefined) return;
  const own = firstIn('cert', cert);
  if (endOf([own]) <= clock.wallMs()) {
    const hint = 'create it again with `kvs-client cert create-client NAME --force`';
    throw unusable(`tls.cert expired on ${own.validTo}`, hint);
  }
  try {
    createSecureContext(pem);
  } catch (error) {
    const what = `tls.key cannot be used with tls.cert: ${(error as Error).message}`;
    throw unusable(what, 'pass the key that was made with the certificate, without a passphrase');
  }
}

function firstIn(part: string, pem: string): X509Certificate {
  try {
    const [first] = certificatesIn(pem);
    if (first !== undefined) return first;
  } catch {
    // A damaged certificate counts as none.
  }
  throw unusable(`tls.${part} has no valid certificate`, 'pass the content of a .crt file');
}

function unusable(what: string, hint: string): KvsError {
  return KvsError.ofProcess('CERTIFICATES', what, hint);
}
