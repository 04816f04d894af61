// `kvs-server --dev`: a view leader and one server in one process.
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import process from 'node:process';

import type { Command } from 'commander';

import type { StandaloneOptions } from '../embedded/standalone.js';
import type { Logger } from '../runtime/logger.js';
import { formatAddress, isLoopback, isSocketPath, parseAddress } from '../transport/address.js';
import type { Running } from './daemon.js';
import { CommandError } from './exit-code.js';

const DEV_PORT = 7400;
/** The address that clients use by default. */
export const DEV_ADDRESS = `127.0.0.1:${DEV_PORT}`;
/** Options that only a server of a cluster has. */
const NOT_FOR_DEV = ['leader', 'advertise', 'certs-dir', 'audit-log'];
const USE_DAEMONS = 'run kvs-viewleader and kvs-server without --dev';

export interface DevSettings extends Omit<StandaloneOptions, 'addresses' | 'dataDir' | 'log'> {
  readonly dev: true;
  readonly listen: string;
  /** Null: a temporary one. */
  readonly dataDir: string | null;
}

/** Checks the options, and returns those whose defaults differ. Also lowers the log level. */
export function devSettings(program: Command): Pick<DevSettings, 'dev' | 'listen' | 'dataDir'> {
  const sourceOf = (name: string): string => program.getOptionValueSource(name) ?? 'default';
  for (const option of program.options.filter((one) => NOT_FOR_DEV.includes(one.name()))) {
    const source = sourceOf(option.attributeName());
    // A developer's shell has KVS_LEADER for its clients.
    if (source === 'default' || (source === 'env' && option.name() === 'leader')) continue;
    const name = source === 'env' ? option.envVar : option.long;
    throw CommandError.usage(`--dev does not take ${name}`, `leave it out, or ${USE_DAEMONS}`);
  }
  const { listen = DEV_ADDRESS, dataDir } = program.opts();
  const [host, port] = parseAddress(listen, DEV_PORT);
  if (!isLoopback(host) || isSocketPath(host)) {
    const hint = `give an address such as ${DEV_ADDRESS}, or ${USE_DAEMONS}`;
    throw CommandError.usage(`--dev listens only on loopback, not on ${listen}`, hint);
  }
  if (sourceOf('logLevel') === 'default') program.setOptionValue('logLevel', 'warn');
  const kept = sourceOf('dataDir') === 'default' ? null : dataDir;
  return { dev: true, listen: formatAddress(host, port), dataDir: kept };
}

export async function startDev(settings: DevSettings, log: Logger): Promise<Running> {
  const { startStandalone } = await import('../embedded/standalone.js');
  const { listen } = settings;
  const dataDir = settings.dataDir ?? temporaryDirectory();
  const server = formatAddress(parseAddress(listen, null)[0], 0);
  const addresses = () => ({ leader: listen, server });
  const running = await startStandalone({ ...settings, dataDir, addresses, log });
  const note =
    settings.dataDir === null
      ? `the data is in ${dataDir}, and is removed at exit; --data-dir keeps it`
      : `the data is kept in ${resolve(dataDir)}`;
  // Shown at the default level of --dev, too.
  (log.level === 'warn' ? log.child({}, { level: 'info' }) : log).info(note);
  return { ...running, url: `kvs://${running.listen}` };
}

function temporaryDirectory(): string {
  const directory = mkdtempSync(join(tmpdir(), 'kvs-dev-'));
  process.once('exit', () => rmSync(directory, { recursive: true, force: true, maxRetries: 3 }));
  return directory;
}
