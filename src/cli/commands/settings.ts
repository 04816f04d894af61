import { type Command, InvalidArgumentError } from 'commander';

import {
  type SettingsChange,
  slowAfterText,
} from '../../core/view-leader/commands/cluster-settings.js';
import { LIMITS } from '../../core/common/limits.js';
import type { ViewParameters } from '../../core/view/view.js';
import { showPreview } from './rebalance.js';
import { CommandError } from '../exit-code.js';
import { parseSize, parseSlowAfter, wholeNumber } from '../options.js';
import { size } from '../output.js';
import type { Session } from '../client/session.js';
import { internals } from '../../client/internal.js';

const parseReplicas = wholeNumber(1, LIMITS.replicas);

/** Parsers of the settings that can be changed, by name. */
const SETTINGS: Readonly<Record<string, (value: string) => SettingsChange>> = {
  replicas: (value) => ({ replicas: parseReplicas(value) }),
  'min-in-sync': (value) => ({ minInSync: parseReplicas(value) }),
  'rebalance-rate': (value) => ({ rebalanceRateBytes: parseSize(value) }),
  'slow-after': (value) => ({ slowAfterMs: parseSlowAfter(value) }),
};

/** Adds `settings`, which shows and changes the settings of the cluster. */
export function addSettingsCommands(program: Command, session: Session): void {
  const settings = program
    .command('settings')
    .description('show or change the settings of the cluster')
    .addHelpText('after', '\nExample:\n  $ kvs-client settings')
    .action(() => show(session));
  settings
    .command('set')
    .description(`change settings: ${Object.keys(SETTINGS).join(', ')}`)
    .argument('<name=value...>', 'such as replicas=5 min-in-sync=2 rebalance-rate=16MiB')
    .option('--dry-run', 'only show what the change would do, and what would move')
    .addHelpText('after', '\nExample:\n  $ kvs-client settings set replicas=5 --dry-run')
    .action((pairs: string[], options: { dryRun?: boolean }) =>
      change(session, pairs, options.dryRun === true),
    );
}

async function show(session: Session): Promise<void> {
  const client = await session.connect();
  const { epoch, parameters } = await internals(client).view();
  const { fields, lines } = described(parameters);
  const text = lines.map(([name = '', value = '']) => `${name.padEnd(15)} ${value}`).join('\n');
  await session.output.result({ epoch, ...fields }, text);
}

async function change(session: Session, pairs: readonly string[], dryRun: boolean): Promise<void> {
  const wanted = Object.assign({}, ...pairs.map(parsePair)) as SettingsChange;
  const client = await session.connect();
  const { epoch, effects, preview } = await client.admin.settings.change(wanted, { dryRun });
  const said = effects.length === 0 ? ['nothing changes'] : effects;
  if (preview !== undefined) {
    await showPreview(session, preview, { epoch, effects }, [...said, '']);
    return;
  }
  await session.output.result({ epoch, effects }, said.join('\n'));
}

function parsePair(pair: string): SettingsChange {
  const [name = '', ...rest] = pair.split('=');
  const parse = Object.hasOwn(SETTINGS, name) ? SETTINGS[name] : undefined;
  if (parse === undefined || rest.length === 0) {
    const known = Object.keys(SETTINGS).join(', ');
    throw CommandError.usage(
      `"${pair}" is not a setting that can be changed; nothing was changed`,
      `write NAME=VALUE; names are ${known}`,
    );
  }
  try {
    return parse(rest.join('='));
  } catch (error) {
    if (!(error instanceof InvalidArgumentError)) throw error;
    throw CommandError.usage(`${name}: ${error.message}`, 'see kvs-client settings set --help');
  }
}

function described(parameters: ViewParameters): {
  readonly fields: Readonly<Record<string, unknown>>;
  readonly lines: readonly (readonly string[])[];
} {
  const { replicaCount, minInSync, rebalanceRateBytes } = parameters;
  const { bucketCount, policy, shardCount, leaseMs, graceMs } = parameters;
  const rate =
    rebalanceRateBytes === 0
      ? 'as fast as the load allows'
      : `${size(rebalanceRateBytes)} per second`;
  const shards = shardCount === 0 ? [] : [['shards', `${shardCount} (kvs-client shards reshard)`]];
  return {
    fields: {
      replicas: replicaCount,
      min_in_sync: minInSync,
      rebalance_rate: rebalanceRateBytes,
      slow_after_ms: parameters.slowAfterMs,
      buckets: bucketCount,
      policy,
      shards: shardCount,
      lease_ms: leaseMs,
      grace_ms: graceMs,
    },
    lines: [
      ['replicas', String(replicaCount)],
      ['min-in-sync', String(minInSync)],
      ['rebalance-rate', rate],
      ['slow-after', slowAfterText(parameters)],
      ...shards,
      ['buckets', `${bucketCount} (fixed)`],
      ['policy', `${policy} (fixed)`],
      ['lease', `${leaseMs} ms, and ${graceMs} ms until another server takes over (fixed)`],
    ],
  };
}
