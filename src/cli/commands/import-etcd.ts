import type { Command, OptionValues } from 'commander';

import { parseAddresses } from '../../transport/address.js';
import { etcdOptionsOf } from '../etcd/credentials.js';
import type { EtcdImport } from '../etcd/import.js';
import { CommandError, Exit, failureOf } from '../exit-code.js';
import { count, plural, size } from '../output.js';
import { Progress } from '../client/progress.js';
import type { Session } from '../client/session.js';

const ETCD_PORT = 2379;
const ENDPOINT = /^(?:(https?):\/\/)?([\w.:[\]-]+)\/?$/;
const CLOSED =
  'the import is incomplete, and the namespace rejects requests until you run this command again';

/** Adds `import-etcd`. */
export function addEtcdImportCommand(program: Command, session: Session): void {
  program
    .command('import-etcd')
    .description(
      'copy the keys, revisions and leases of a running etcd into a new ordered namespace; ' +
        'default: the namespace etcd',
    )
    .argument('<endpoints>', 'members of etcd: [http[s]://]HOST[:PORT],…')
    .option('--etcd-cacert <file>', 'CA of etcd; default: ETCDCTL_CACERT')
    .option('--etcd-cert <file>', 'client certificate for etcd; default: ETCDCTL_CERT')
    .option('--etcd-key <file>', 'key of that certificate; default: ETCDCTL_KEY')
    .option('--etcd-user <name>', 'user in etcd; default: ETCDCTL_USER')
    .option('--etcd-password-file <file>', 'file with its password; default: ETCDCTL_PASSWORD')
    .addHelpText('after', '\nExample:\n  $ kvs-client import-etcd 10.0.0.1:2379,10.0.0.2:2379')
    .action((endpoints: string, options: OptionValues) => importEtcd(session, endpoints, options));
}

function parseEndpoints(text: string): { addresses: string[]; isSecure: boolean | undefined } {
  const found = text.split(',').map((one) => ENDPOINT.exec(one));
  const [scheme, ...others] = new Set(found.map((one) => one?.[1]));
  // The message omits the text, which may contain a password.
  if (found.includes(null) || others.length > 0) {
    const hint = 'write [http[s]://]HOST[:PORT],… with one scheme, and without credentials';
    throw CommandError.usage('the endpoints are malformed', hint);
  }
  const addresses = parseAddresses(found.map((one) => one![2]).join(','), ETCD_PORT);
  return { addresses, isSecure: scheme === undefined ? undefined : scheme === 'https' };
}

async function importEtcd(session: Session, endpoints: string, given: OptionValues): Promise<void> {
  const { addresses, isSecure } = parseEndpoints(endpoints);
  const options = { ...etcdOptionsOf(given), isSecure };
  const { EtcdSource } = await import('../etcd/source.js');
  const { EtcdImport } = await import('../etcd/import.js');
  const source = await EtcdSource.open(addresses, options, session.timeoutMs);
  try {
    const client = await session.connect();
    const run = new EtcdImport(source, client, session.namespace ?? 'etcd');
    await run.begin((text) => session.output.note(text));
    await copy(session, run);
  } finally {
    source.close();
  }
}

async function copy(session: Session, run: EtcdImport): Promise<void> {
  const { output, surroundings } = session;
  const { source, namespace } = run;
  const startMs = performance.now();
  const progress = new Progress(surroundings.stderr, 'import-etcd:');
  const told = (): string =>
    `${count(run.records)} of ${plural(source.keys, 'key')}, ${size(run.bytes)}, ` +
    plural(run.leases, 'lease');
  const onInterrupt = (): void => output.note(CLOSED);
  surroundings.interrupted.addEventListener('abort', onInterrupt);
  try {
    if (!(await run.copy(() => progress.update(told), surroundings.interrupted))) return;
  } catch (error) {
    const { code, message, hint } = failureOf(error);
    throw new CommandError(code, message, `${hint}; ${CLOSED}`, Exit.Unknown);
  } finally {
    surroundings.interrupted.removeEventListener('abort', onInterrupt);
    progress.end();
  }
  const { records, bytes, leases } = run;
  const { revision, newest } = source;
  const seconds = Number(((performance.now() - startMs) / 1000).toFixed(3));
  if (newest > revision) {
    output.note(
      `etcd changed during the import (from revision ${revision} to ${newest}), and those ` +
        'changes were not imported; unless only leases expired, stop the clients that write to ' +
        'etcd, delete the kvs namespace, and import again',
    );
  }
  const revisions = { revision: String(revision), etcd_revision: String(newest) };
  await output.result(
    { namespace, records, bytes, leases, ...revisions, seconds },
    `imported ${plural(records, 'key')}, ${size(bytes)} and ${plural(leases, 'lease')} into ` +
      `namespace ${namespace} at revision ${revision} in ${seconds.toFixed(1)} s`,
  );
}
