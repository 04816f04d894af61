// The directory with the certificates of a cluster, a node or a client:
//
//   ca.crt                          CAs to trust; the first one signs new certificates
//   ca.key                          its key, only where certificates are created
//   node.crt, node.key              of a view leader or server
//   client.NAME.crt, client.NAME.key
//   etcd-ca.crt                     CAs of the view's etcd
//   etcd.crt, etcd.key              of a member of that etcd, for its clients and its peers
//   etcd-client.crt, etcd-client.key  of a view leader as its client
import { X509Certificate, createPrivateKey } from 'node:crypto';
import { existsSync } from 'node:fs';
import { mkdir, readFile, readdir } from 'node:fs/promises';
import { isIP } from 'node:net';
import { join } from 'node:path';

import { commandText } from '../../core/common/advice.js';
import { MONITOR, ROOT } from '../../core/view/access.js';
import { CommandError, Exit, badFile } from '../exit-code.js';
import type { CertifiedKey, HostName } from './certificate.js';
import { type WholeFile, writeFiles } from './whole-files.js';

const DAY_MS = 86_400_000;
const CA_VALID_MS = 3650 * DAY_MS;
const VALID_MS = 365 * DAY_MS;

const ETCD_CA = 'etcd-ca';

export interface CreateOptions {
  /** Time from now on, in ms. Default: 10 years for a CA, 1 year for others. */
  readonly validMs?: number;
  /** Replaces existing files. */
  readonly force?: boolean;
}

export interface IssueOptions extends CreateOptions {
  /** Directory with `ca.crt` and `ca.key`. Default: the directory that is written. */
  readonly caDir?: string;
}

export interface CertificateFile {
  readonly file: string;
  /** Common name of the subject: the first host of a node, the name of a client. */
  readonly name: string;
  readonly kind: 'ca' | 'node' | 'client' | 'other';
  readonly expires: Date;
}

/**
 * Creates a CA. With `force`, `ca.crt` keeps the former CAs after the new one, so that certificates
 * of all of them are trusted until `retireCas`.
 */
export async function createCa(
  dir: string,
  { validMs = CA_VALID_MS, force = false }: CreateOptions = {},
): Promise<CertificateFile> {
  const hint =
    'add --force to replace the CA; certificates of the old CA stay valid until you ' +
    'run `kvs-client cert retire-ca`';
  if (!force) await refuseExisting(dir, ['ca.key', 'ca.crt'], hint);
  const path = join(dir, 'ca.crt');
  const former = (await textIn(path)) ?? '';
  if (former !== '') certificatesIn(path, former);
  const { makeCa } = await import('./certificate.js');
  const { certificate, key } = await makeCa(new Date(Date.now() + validMs));
  await mkdir(dir, { recursive: true });
  writeFiles({ path: join(dir, 'ca.key'), text: key }, readable(path, certificate + former));
  return described(path, new X509Certificate(certificate));
}

/** Removes all CAs but the newest from `ca.crt`. Returns the number of removed ones. */
export async function retireCas(dir: string): Promise<number> {
  const path = join(dir, 'ca.crt');
  const [newest, ...former] = certificatesIn(path, await readFile(path, 'utf8'));
  for (const file of await certificateFiles(dir)) {
    const [first] = certificatesIn(file, await readFile(file, 'utf8'));
    if (file === path || first.verify(newest.publicKey)) continue;
    throw new CommandError(
      'IN_USE',
      `${file} was not signed by the newest CA; nothing was changed`,
      'create it again with --force, or delete it',
      Exit.Refused,
    );
  }
  if (former.length > 0) writeFiles(readable(path, newest.toString()));
  return former.length;
}

/** Creates the certificate of a node. Other processes reach it by these names and IP addresses. */
export async function createNode(
  hosts: readonly string[],
  dir: string,
  options: IssueOptions = {},
): Promise<CertificateFile> {
  const [first, ...rest] = (hosts.length > 0 ? hosts : await hostsIn(dir)).map(hostName);
  if (first === undefined)
    throw CommandError.usage(
      'a HOST is missing',
      'name at least one HOST; to renew a certificate, name its directory with --certs-dir',
    );
  return issue('node', dir, options, async (ca, expires) => {
    const { makeNode } = await import('./certificate.js');
    return makeNode(ca, [first, ...rest], expires);
  });
}

/** Creates the certificate of a client. A client named `root` is an administrator. */
export async function createClient(
  name: string,
  dir: string,
  options: IssueOptions = {},
): Promise<CertificateFile> {
  if (!/^[\w.@-]{1,64}$/.test(name)) {
    throw CommandError.usage(
      'the name of the client is not valid',
      "write 1 to 64 of A-Z, a-z, 0-9, '.', '_', '@' and '-'",
    );
  }
  return issue(`client.${name}`, dir, options, async (ca, expires) => {
    const { makeClient } = await import('./certificate.js');
    return makeClient(ca, name, expires);
  });
}

/**
 * Creates what is missing of two CAs, a directory for each machine, and those of `root` and
 * `monitor`. `force` renews all but the CAs. The view's etcd has its own CA, because it admits
 * every certificate of the CA that it trusts. `machines`: the names and addresses of each.
 */
export async function createCluster(
  machines: readonly (readonly string[])[],
  dir: string,
  options: CreateOptions = {},
): Promise<CertificateFile[]> {
  const named = machines.map((hosts) => hosts.map(hostName) as [HostName, ...HostName[]]);
  const folders = ['ca', ETCD_CA, ROOT, MONITOR, ...named.map(([{ value }]) => value)];
  if (new Set(folders.map((name) => name.toLowerCase())).size < folders.length) {
    const hint =
      'begin each MACHINE with a name of its own, other than ' +
      `${folders.slice(0, 4).join(', ')}`;
    throw CommandError.usage(
      'a MACHINE name is repeated or reserved, so that machine cannot get its own directory',
      hint,
    );
  }
  const created = await createMissingCas(dir);
  const { makeClient, makeNode } = await import('./certificate.js');
  const add = async (folder: string, name: string, ca: string, make: Make): Promise<void> => {
    const path = join(dir, folder);
    if (!options.force && (await hasPair(path, name))) return;
    created.push(await issue(name, path, { ...options, caDir: join(dir, ca) }, make, `${ca}.crt`));
  };
  const client =
    (name: string): Make =>
    (ca, expires) =>
      makeClient(ca, name, expires);
  for (const name of [ROOT, MONITOR]) await add(name, `client.${name}`, 'ca', client(name));
  for (const hosts of named) {
    const [{ value: folder }] = hosts;
    const node: Make = (ca, expires) => makeNode(ca, hosts, expires);
    await add(folder, 'node', 'ca', node);
    await add(folder, 'client.backup', 'ca', client('backup'));
    await add(folder, 'etcd', ETCD_CA, node);
    await add(folder, 'etcd-client', ETCD_CA, client('kvs-viewleader'));
  }
  return created;
}

/** True if the certificate exists. Throws if it is damaged, or lacks its key. */
async function hasPair(dir: string, name: string): Promise<boolean> {
  const path = join(dir, `${name}.crt`);
  const text = await textIn(path);
  if (text === undefined) return false;
  const key = (await textIn(join(dir, `${name}.key`))) ?? '';
  if (isKeyOf(certificatesIn(path, text)[0], key)) return true;
  const hint = 'restore the key, delete both files, or renew all certificates with --force';
  throw new CommandError('BAD_FILE', `${name}.key is not the key of ${path}`, hint, Exit.Refused);
}

/** Refuses to create a CA beside certificates of a former one, whose directory was moved away. */
async function createMissingCas(dir: string): Promise<CertificateFile[]> {
  await mkdir(dir, { recursive: true, mode: 0o700 });
  const entries = await readdir(dir, { withFileTypes: true });
  const folders = ['.', ...entries.filter((one) => one.isDirectory()).map(({ name }) => name)];
  const missing: string[] = [];
  for (const ca of ['ca', ETCD_CA]) {
    const path = join(dir, ca);
    if ((await textIn(join(path, 'ca.crt'))) !== undefined) continue;
    const copies = folders.map((folder) => join(folder, `${ca}.crt`));
    await refuseExisting(
      dir,
      copies,
      `put the CA that this file belongs to into ${path}, or use an empty directory`,
    );
    missing.push(path);
  }
  return Promise.all(missing.map((path) => createCa(path)));
}

/** Lists the certificates of a directory, each CA of `ca.crt` by itself. */
export async function listCertificates(dir: string): Promise<CertificateFile[]> {
  const listed: CertificateFile[] = [];
  for (const file of await certificateFiles(dir)) {
    const certificates = certificatesIn(file, await readFile(file, 'utf8'));
    listed.push(...certificates.map((certificate) => described(file, certificate)));
  }
  return listed;
}

type Make = (ca: CertifiedKey, expires: Date) => Promise<CertifiedKey>;

/** `caFile`: name of the copy of the CA's certificates in `dir`. */
async function issue(
  name: string,
  dir: string,
  { caDir = dir, validMs = VALID_MS, force = false }: IssueOptions,
  make: Make,
  caFile = 'ca.crt',
): Promise<CertificateFile> {
  const { bundle, ca, caExpiresMs } = await readCa(caDir);
  if (!force) await refuseExisting(dir, [`${name}.key`, `${name}.crt`]);
  const trusted = await textIn(join(dir, caFile));
  if (trusted !== undefined && trusted !== bundle) {
    if (!force) await refuseExisting(dir, [caFile]);
    // The CA of `dir` would lose its certificate.
    await refuseExisting(dir, ['ca.key'], 'leave out --ca, or use another directory');
  }
  const expires = new Date(Math.min(Date.now() + validMs, caExpiresMs));
  const { certificate, key } = await make(ca, expires);
  await mkdir(dir, { recursive: true });
  const path = join(dir, `${name}.crt`);
  writeFiles(
    ...(trusted === bundle ? [] : [readable(join(dir, caFile), bundle)]),
    { path: join(dir, `${name}.key`), text: key },
    readable(path, certificate),
  );
  return described(path, new X509Certificate(certificate));
}

interface Ca {
  /** All of `ca.crt`. */
  readonly bundle: string;
  readonly ca: CertifiedKey;
  readonly caExpiresMs: number;
}

async function readCa(dir: string): Promise<Ca> {
  const path = join(dir, 'ca.crt');
  const keyPath = join(dir, 'ca.key');
  const [bundle, key] = await Promise.all([textIn(path), textIn(keyPath)]);
  if (bundle === undefined || key === undefined) {
    const missing = bundle === undefined ? path : keyPath;
    const hint = await whereCaIs(dir, bundle);
    throw new CommandError('FILE_NOT_FOUND', `there is no file ${missing}`, hint, Exit.Refused);
  }
  const replaceCa = commandText('kvs-client cert create-ca --force --certs-dir', dir);
  const [newest] = certificatesIn(path, bundle);
  if (!isKeyOf(newest, key)) {
    throw badFile(
      `${keyPath} is not the ECDSA P-256 key of the first certificate in ${path}`,
      `restore both files, or create a new CA with ${replaceCa}`,
    );
  }
  const caExpiresMs = Date.parse(newest.validTo);
  if (caExpiresMs <= Date.now()) {
    throw badFile(`the CA in ${path} has expired`, `create a new one with ${replaceCa}`);
  }
  return { bundle, ca: { certificate: newest.toString(), key }, caExpiresMs };
}

/**
 * Returns the hint for a directory without the key of a CA. A cluster refuses the certificates of
 * a second CA, so it looks for the first one nearby. `trusted`: `ca.crt` of the directory.
 */
async function whereCaIs(dir: string, trusted: string | undefined): Promise<string> {
  const here = (await readdir('.').catch(() => [])).filter((name) => name !== ETCD_CA);
  const ofClusters = [dir, join(dir, '..'), ...here].map((folder) => join(folder, 'ca'));
  for (const folder of [...ofClusters, '.', ...here]) {
    if (!existsSync(join(folder, 'ca.key'))) continue;
    const bundle = await textIn(join(folder, 'ca.crt')).catch(() => undefined);
    if (bundle?.includes(trusted ?? '') !== true) continue;
    return `to use the CA in ${folder}, add ${commandText('--ca', folder)}`;
  }
  const name = "name the directory of the cluster's CA with --ca";
  const create = commandText('kvs-client cert create-ca --certs-dir', dir);
  return trusted === undefined
    ? `${name}; only if the cluster has no CA yet, create one: ${create}`
    : name;
}

/** Returns the names and addresses in the certificate of a node; none if there is none. */
async function hostsIn(dir: string): Promise<string[]> {
  const path = join(dir, 'node.crt');
  const text = await textIn(path);
  if (text === undefined) return [];
  const [certificate] = certificatesIn(path, text);
  const names = certificate.subjectAltName?.split(', ') ?? [];
  const hosts = names.map((name) => name.slice(name.indexOf(':') + 1));
  // The id of a server is bound to the common name, so that stays first.
  return Array.from(new Set([described(path, certificate).name, ...hosts]));
}

function isKeyOf(certificate: X509Certificate, pem: string): boolean {
  try {
    const key = createPrivateKey(pem);
    const { namedCurve } = key.asymmetricKeyDetails ?? {};
    return namedCurve === 'prime256v1' && certificate.checkPrivateKey(key);
  } catch {
    return false;
  }
}

/** Usage errors do not repeat arguments, because one of them may be a secret. */
function hostName(text: string): HostName {
  if (isIP(text) !== 0 && !text.includes('%')) return { type: 'ip', value: text };
  const label = '[a-z\\d_](?:[a-z\\d_-]{0,61}[a-z\\d_])?';
  const isName = new RegExp(`^(?:\\*\\.)?(?:${label}\\.)*${label}$`, 'i').test(text);
  // A name that ends in a number is a mistyped IP address.
  if (isName && text.length <= 253 && !/(?:^|\.)\d+$/.test(text)) {
    return { type: 'dns', value: text };
  }
  throw CommandError.usage(
    'a HOST argument is neither a host name nor an IP address',
    'write it without a port and without brackets',
  );
}

async function certificateFiles(dir: string): Promise<string[]> {
  const names = await readdir(dir);
  return names
    .filter((name) => name.endsWith('.crt'))
    .toSorted()
    .map((name) => join(dir, name));
}

function certificatesIn(path: string, text: string): [X509Certificate, ...X509Certificate[]] {
  const blocks = text.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g) ?? [];
  try {
    const [first, ...rest] = blocks.map((block) => new X509Certificate(block));
    const isWhole = blocks.length === text.split('-----BEGIN CERT').length - 1;
    if (first !== undefined && isWhole) return [first, ...rest];
  } catch {
    // Reported below.
  }
  throw badFile(`${path} does not hold certificates as PEM`, 'restore or delete it');
}

function described(file: string, certificate: X509Certificate): CertificateFile {
  // Certificates of other makers may have no common name, or several.
  const { CN: names = '', OU: unit } = certificate.toLegacyObject().subject;
  const name = String(names);
  const role = unit === 'node' || unit === 'client' ? unit : 'other';
  const kind = certificate.ca ? 'ca' : role;
  return { file, name, kind, expires: new Date(certificate.validTo) };
}

async function refuseExisting(
  dir: string,
  names: readonly string[],
  hint = 'add --force to replace it',
): Promise<void> {
  for (const name of names) {
    const path = join(dir, name);
    if ((await textIn(path)) === undefined) continue;
    const message = `${path} exists; nothing was written`;
    throw new CommandError('FILE_EXISTS', message, hint, Exit.Refused);
  }
}

/** Returns the text of a file, or undefined if there is none. */
async function textIn(path: string): Promise<string | undefined> {
  try {
    return await readFile(path, 'utf8');
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code === 'ENOENT') return undefined;
    throw error;
  }
}

/** Returns a file that every user may read. */
function readable(path: string, text: string): WholeFile {
  return { path, text, mode: 0o644 };
}
