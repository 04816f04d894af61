// The settings of the AWS command line that its SDK for JavaScript does not read.
import { readFile } from 'node:fs/promises';
import type { AgentOptions } from 'node:https';
import process from 'node:process';

import { S3, type S3ClientConfig } from '@aws-sdk/client-s3';
import { loadConfig } from '@smithy/core/config';

import { CommandError } from '../exit-code.js';
import { parseSize } from '../options.js';

const MIB = 1024 * 1024;
const STYLES = ['auto', 'path', 'virtual'];

export interface S3Settings {
  readonly client: Pick<S3ClientConfig, 'region' | 'endpoint' | 'forcePathStyle'>;
  /** The proxies, and the only trusted CAs unless they are those of Node.js. */
  readonly agent: Pick<AgentOptions, 'ca' | 'proxyEnv'>;
  /** Size of all parts of an upload; undefined: they grow. */
  readonly partBytes: number | undefined;
}

/** Reads the environment and the profile. Throws a CommandError for an invalid setting. */
export async function s3Settings(): Promise<S3Settings> {
  const { config } = new S3({});
  const known = await config.serviceConfiguredEndpoint?.();
  // The guides of several providers put it there. Without it, requests would go to AWS.
  const nested = known === undefined ? await setting('', 's3.endpoint_url') : undefined;
  const style = (await setting('AWS_S3_ADDRESSING_STYLE', 's3.addressing_style')) ?? 'auto';
  if (!STYLES.includes(style)) {
    const hint = `set AWS_S3_ADDRESSING_STYLE, or addressing_style of the profile, to one of`;
    throw CommandError.usage(
      `"${style}" is not an addressing style of S3`,
      `${hint} ${STYLES.join(', ')}`,
    );
  }
  const { AWS_REGION, AWS_DEFAULT_REGION } = process.env;
  return {
    client: {
      region: AWS_REGION || AWS_DEFAULT_REGION || (await config.region().catch(() => 'us-east-1')),
      ...(nested !== undefined && { endpoint: nested }),
      // Other servers rarely have a DNS name for each bucket.
      forcePathStyle: style === 'auto' ? (known ?? nested) !== undefined : style === 'path',
    },
    agent: { ca: await trustedCas(), proxyEnv: proxyEnv() },
    partBytes: fixedPartBytes(),
  };
}

/** Returns the value of the variable, or else that of the key in the profile. */
function setting(variable: string, key: string): Promise<string | undefined> {
  return loadConfig<string | undefined>({
    environmentVariableSelector: (environment) => environment[variable] || undefined,
    configFileSelector: (profile) => profile[key] || undefined,
    default: undefined,
  })();
}

async function trustedCas(): Promise<Buffer | undefined> {
  const path = await setting('AWS_CA_BUNDLE', 'ca_bundle');
  if (path === undefined) return undefined;
  return readFile(path).catch(({ message }: Error) => {
    const hint = 'check AWS_CA_BUNDLE, or ca_bundle of the profile';
    throw CommandError.usage(`cannot read the CA certificates for S3: ${message}`, hint);
  });
}

/** Returns the proxy variables so that Node.js reads them as the AWS command line does. */
function proxyEnv(): NodeJS.ProcessEnv {
  const hosts = proxyVariable('NO_PROXY')
    .split(',')
    .map((host) => host.trim());
  return {
    HTTP_PROXY: proxyUrl('HTTP_PROXY'),
    HTTPS_PROXY: proxyUrl('HTTPS_PROXY'),
    // Node.js exempts the subdomains of a name only if it begins with a dot.
    NO_PROXY: hosts.flatMap((host) => (host === '' ? [] : [host, `.${host}`])).join(','),
  };
}

/** Node.js would ignore a proxy without a scheme or with another one, and connect directly. */
function proxyUrl(name: string): string {
  const text = proxyVariable(name);
  if (text === '') return '';
  const url = URL.parse(text.includes('://') ? text : `http://${text}`);
  if (url?.protocol === 'http:' || url?.protocol === 'https:') return url.href;
  // The value is not shown, because it may have a password.
  throw CommandError.usage(
    `${name} or ${name.toLowerCase()} is not the address of an HTTP proxy`,
    'give http://HOST:PORT or https://HOST:PORT',
  );
}

function proxyVariable(name: string): string {
  return process.env[name.toLowerCase()] ?? process.env[name] ?? '';
}

/** The profile's `multipart_chunksize` is not used: the tools of AWS raise it for large files. */
function fixedPartBytes(): number | undefined {
  const text = process.env['KVS_S3_PART_SIZE'];
  if (!text) return undefined;
  try {
    const bytes = parseSize(text);
    if (bytes >= 5 * MIB && bytes <= 1024 * MIB) return bytes;
  } catch {
    // The refusal below names the variable.
  }
  throw CommandError.usage(
    `KVS_S3_PART_SIZE is "${text}", which is not a valid part size`,
    'give a size from 5MiB to 1GiB',
  );
}
