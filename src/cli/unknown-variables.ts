import { Command, type CommanderError } from 'commander';

import { suggestionIn } from './options.js';

/**
 * The variables of all three programs, without `KVS_`, because the programs often share an
 * environment. A test compares the list with their help.
 */
const SETTINGS = `
  ADVERTISE AUDIT_FILES AUDIT_LOG AUDIT_SIZE BACKUP_KEY_FILE BUCKETS CERTS_DIR CHECK_CONFIG
  CLIENT_BYTES CLIENT_CONNECTIONS CLIENT_OPERATIONS CONFIG DATA_DIR DEGRADE_AFTER DOWN_AFTER
  ETCD_CACERT ETCD_CERT ETCD_JSON_CALLS ETCD_KEY ETCD_LISTEN ETCD_MAX_REQUEST ETCD_PASSWORD_FILE
  ETCD_PROGRESS_INTERVAL ETCD_USER HEARTBEAT_INTERVAL HTTP IF_DAMAGED INSECURE INSECURE_VIEW_STORE
  KEY_FORMAT KUBECONFIG KUBE_CONTEXT LEADER LEASE LISTEN LOG_FORMAT LOG_LEVEL MACHINE MAX_DRIFT
  MEMORY MIN_FREE MIN_IN_SYNC MOVE_FROM NAMESPACE OUTPUT POLICY PORTS_FILE REBALANCE_RATE RECOVER
  RECOVER_WITHOUT REPLACE_AFTER REPLICAS S3_PART_SIZE SCRUB_INTERVAL SERVER SHARDS SHARD_SPREAD
  SLOW_AFTER TIMEOUT TOKEN_FILE URL USER VIEW_STORE WEIGHT ZONE`
  .trim()
  .split(/\s+/);
/** Variables that kvs sets for the programs that it runs. */
const FOR_CHILDREN = /^KVS_(?:LOCK_TOKEN|PARENT_\d+|STORE_ORDER|WATCH_(?:KEY|TOKEN|TYPE|VERSION))$/;
/** What Kubernetes appends to the name of a Service in the variables of a pod. */
const OF_SERVICE = /^_(?:SERVICE_HOST|SERVICE_PORT(?:_\w+)?|PORT(?:_\d+_\w+)?)$/;

/** Returns a warning for each `KVS_` variable that no program reads. None contains a value. */
export function unknownVariables(env: NodeJS.ProcessEnv): string[] {
  const names = Object.keys(env).filter((name) => /^KVS_/i.test(name));
  const services = names.flatMap((name) => /^(.+)_SERVICE_HOST$/.exec(name)?.[1] ?? []);
  const isKnown = (name: string): boolean =>
    SETTINGS.some((one) => name === `KVS_${one}`) ||
    // It has no option, because only tests set it.
    name === 'KVS_TEST_SIZES' ||
    FOR_CHILDREN.test(name) ||
    services.some((one) => name.startsWith(one) && OF_SERVICE.test(name.slice(one.length)));
  return names
    .filter((name) => !isKnown(name))
    .map((name) => {
      // After a mistyped `=`, the name continues with the value.
      const word = /^[\w-]+/.exec(name)![0];
      const hint = suggestionFor(word.slice('KVS_'.length)) ?? '--help lists the variables';
      return `unknown variable ${word}${word === name ? '' : '…'} is ignored; ${hint}`;
    });
}

/** Commander offers its search for similar names only through the error for an unknown option. */
function suggestionFor(name: string): string | undefined {
  const upper = name.toUpperCase();
  if (SETTINGS.includes(upper)) return `did you mean KVS_${upper}?`;
  const command = new Command().exitOverride().configureOutput({ outputError: () => undefined });
  for (const one of SETTINGS) command.option(`--${one}`);
  try {
    command.parse([`--${upper}`], { from: 'user' });
  } catch (error) {
    const similar = suggestionIn(error as CommanderError);
    if (similar !== undefined) return similar.replaceAll('--', 'KVS_');
  }
  const related = SETTINGS.find((one) => one.startsWith(`${upper}_`) || upper.startsWith(one));
  return related && `did you mean KVS_${related}?`;
}
