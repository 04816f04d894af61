// `kvs-server --dev`: a view leader and one server in one process.
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';

import type { Command } from 'commander';

import type { StandaloneOptions } from '../../embedded/standalone.js';
import type { Logger } from '../../runtime/logger.js';
import {
  formatAddress,
  isLoopback,
  isSocketPath,
  isWildcard,
  LEADER_HTTP_PORT,
  LEADER_PORT,
  parseAddress,
} from '../../transport/address.js';
import type { Running } from './daemon.js';
import { CommandError } from '../exit-code.js';

/** The address that clients use by default. */
export const DEV_ADDRESS = `127.0.0.1:${LEADER_PORT}`;
/** The default address of a view leader's HTTP port. */
const DEV_HTTP = `127.0.0.1:${LEADER_HTTP_PORT}`;
/** The port that clients of etcd use by default. */
const ETCD_PORT = 2379;
/** Options that only a server of a cluster has. */
const NOT_FOR_DEV = ['leader', 'advertise', 'certs-dir', 'audit-log'];
const USE_DAEMONS = 'run kvs-viewleader and kvs-server without --dev';

export interface DevSettings extends Omit<StandaloneOptions, 'addresses' | 'dataDir' | 'log'> {
  readonly dev: true;
  readonly listen: string;
  /** Address of the server. Null: etcd's port if it is free, else any. */
  readonly etcdListen: string | null;
  /** Null: a temporary one. */
  readonly dataDir: string | null;
  /** False if `minFreeBytes` is only the default, which a small disk lowers. */
  readonly hasMinFree: boolean;
}

/** Checks the options, and returns those whose defaults differ. Also lowers the log level. */
export function devSettings(
  program: Command,
): Pick<
  DevSettings,
  'dev' | 'listen' | 'http' | 'etcdListen' | 'dataDir' | 'insecure' | 'hasMinFree'
> {
  const sourceOf = (name: string): string => program.getOptionValueSource(name) ?? 'default';
  for (const option of program.options.filter((one) => NOT_FOR_DEV.includes(one.name()))) {
    const source = sourceOf(option.attributeName());
    // A developer's shell has KVS_LEADER for its clients.
    if (source === 'default' || (source === 'env' && option.name() === 'leader')) continue;
    const name = source === 'env' ? option.envVar : option.long;
    throw CommandError.usage(`--dev does not take ${name}`, `leave it out, or ${USE_DAEMONS}`);
  }
  const {
    listen = DEV_ADDRESS,
    http,
    etcdListen,
    dataDir,
    ifDamaged,
    insecure = false,
  } = program.opts();
  if (ifDamaged === 'replace') {
    const hint = 'restore a backup into a new directory, or give --if-damaged salvage';
    throw CommandError.usage(
      '--if-damaged replace needs another server to copy the data from, and --dev has none',
      hint,
    );
  }
  if (sourceOf('logLevel') === 'default') program.setOptionValue('logLevel', 'warn');
  const kept = sourceOf('dataDir') === 'default' ? null : dataDir;
  return {
    dev: true,
    listen: allowed(listen, LEADER_PORT, insecure),
    insecure,
    // Stores at other addresses get free ports, so that several can run.
    http: sourceOf('http') === 'default' && listen === DEV_ADDRESS ? DEV_HTTP : http,
    etcdListen: etcdListen === undefined ? null : allowed(etcdListen, ETCD_PORT, insecure),
    dataDir: kept,
    hasMinFree: sourceOf('minFree') !== 'default',
  };
}

/** Returns the address with its port. Throws if other machines could reach it unintentionally. */
function allowed(address: string, usualPort: number, isInsecure: boolean): string {
  const [host, port] = parseAddress(address, usualPort);
  const hint = `give an address such as 127.0.0.1:${usualPort}`;
  if (isSocketPath(host)) throw CommandError.usage('--dev listens only on TCP ports', hint);
  if (isInsecure || isLoopback(host)) return formatAddress(host, port);
  throw CommandError.usage(
    `--dev has no certificates, so anyone who can reach ${address} could read and write all data`,
    `${hint}, or accept that with --insecure, as in a container`,
  );
}

/** Returns the address at which this machine reaches a port. */
function local(address: string): string {
  const [host, port] = parseAddress(address, null);
  return isWildcard(host) ? formatAddress('127.0.0.1', port) : address;
}

/** Tests take free ports, and must not occupy that of etcd. */
async function serverAddress(listen: string): Promise<string> {
  const [host, port] = parseAddress(listen, null);
  const isFree =
    port !== 0 &&
    port !== ETCD_PORT &&
    (await new Promise((settle) => {
      const trial = createServer().on('error', () => settle(false));
      trial.listen(ETCD_PORT, host, () => trial.close(() => settle(true)));
    }));
  return formatAddress(host, isFree ? ETCD_PORT : 0);
}

export async function startDev(settings: DevSettings, log: Logger): Promise<Running> {
  const { makeDirectory, Ownership } = await import('../../embedded/ownership.js');
  const { startStandalone } = await import('../../embedded/standalone.js');
  const { sizesFor } = await import('../../embedded/disk.js');
  const { loadEngine } = await import('../../storage/leveldb.js');
  await loadEngine((line) => log.warn(line));
  const { listen } = settings;
  const dataDir = await makeDirectory(settings.dataDir ?? temporaryDirectory());
  const server = settings.etcdListen ?? (await serverAddress(listen));
  const addresses = { leader: listen, server };
  const ownership = new Ownership();
  const sizes = await sizesFor(dataDir);
  if (settings.hasMinFree) sizes.minFreeBytes = settings.minFreeBytes;
  const fence = await ownership.take(dataDir, sizes.minFreeBytes);
  const isShared = await ownership.listen(dataDir).then(
    () => true,
    // A container may have no place for sockets.
    (error: Error) =>
      void log.warn(`other processes cannot use this store through \`open()\`: ${error.message}`),
  );
  const running = await startStandalone({ ...settings, ...sizes, dataDir, addresses, log }, fence);
  if (isShared) await ownership.serve(running.listen);
  const stop = (): Promise<void> => running.stop().then(() => ownership.release());
  const note =
    settings.dataDir === null
      ? `the data is in ${dataDir}, and is removed at exit; --data-dir keeps it`
      : `the data is kept in ${dataDir}`;
  // Shown at the default level of --dev, too.
  const shown = log.level === 'warn' ? log.child({}, { level: 'info' }) : log;
  shown.info(note);
  shown.info(`clients of etcd and gRPC clients connect to ${local(running.server)}`);
  const page = `http://${local(running.http)}/`;
  shown.info(`the console is at ${page}`);
  return { ...running, stop, url: `kvs://${local(running.listen)}`, console: page };
}

function temporaryDirectory(): string {
  const directory = mkdtempSync(join(tmpdir(), 'kvs-dev-'));
  process.once('exit', () => rmSync(directory, { recursive: true, force: true, maxRetries: 3 }));
  return directory;
}
