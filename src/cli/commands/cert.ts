import { type Command, InvalidArgumentError } from 'commander';

import type { Session } from '../client/session.js';
import type { CertificateFile, IssueOptions } from '../files/certs-directory.js';
import { parseDuration } from '../options.js';
import { plural } from '../output.js';

const DAY_MS = 86_400_000;
const LONGEST_DAYS = 36_500;
/** `cert list` warns about certificates that expire within this time. */
const WARNING_MS = 30 * DAY_MS;

interface Options {
  readonly certsDir: string;
  readonly ca?: string;
  /** In ms. */
  readonly expires?: number;
  readonly force?: boolean;
}

const ROTATION = `
To replace the CA of a running cluster:
  1. kvs-client cert create-ca --force, then copy ca.crt to every node and client.
     They trust the certificates of both CAs.
  2. Create the certificates of all nodes and clients again with --force, and copy them.
  3. kvs-client cert retire-ca, then copy ca.crt to every node and client again.`;

const CLUSTER = `
Writes these directories into --certs-dir, and keeps the certificates that exist:
  MACHINE      for that machine: its daemons, its member of the view's etcd, the user backup
  root         for the administrator
  monitor      for Prometheus
  ca, etcd-ca  the CAs of the cluster and of the view's etcd; keep them off the machines

Example:
  $ kvs-client cert create-cluster 10.0.0.1 10.0.0.2 db3.example.com,10.0.0.3`;

/** Adds `cert`, which creates and lists the certificates for TLS. It needs no cluster. */
export function addCertCommands(program: Command, session: Session): void {
  const cert = program
    .command('cert')
    .description('create and list certificates for TLS; default for --certs-dir: ./kvs-certs')
    .addHelpText('after', ROTATION);
  addClusterCommand(cert, session);
  addCaCommands(cert, session);
  addIssueCommands(cert, session);
  cert
    .command('list')
    .description('list the certificates, and warn about those that expire within 30 days')
    .action((_: unknown, command: Command) => list(session, optionsOf(command).certsDir));
}

function addClusterCommand(cert: Command, session: Session): void {
  creating(cert.command('create-cluster'), '1 year', 'renew the certificates, but keep the CAs')
    .description('create all certificates of a cluster, with one directory for each machine')
    .argument('<machine...>', 'name or IP address of each machine; commas join several of one')
    .addHelpText('after', CLUSTER)
    .action(async (machines: string[], _: unknown, command: Command) => {
      const { certsDir, ...options } = optionsOf(command);
      const { createCluster } = await import('../files/certs-directory.js');
      const hosts = machines.map((machine) => machine.split(','));
      const created = await createCluster(hosts, certsDir, issueOptions(options));
      for (const file of created) await printCreated(session, file);
      if (created.length === 0) session.output.note('all certificates exist; --force renews them');
    });
}

function addCaCommands(cert: Command, session: Session): void {
  creating(
    cert.command('create-ca'),
    '10 years',
    'replace the CA, but keep trusting the former one',
  )
    .description('create the CA that signs the certificates of nodes and clients')
    .addHelpText('after', '\nKeep ca.key secret. Nodes and clients do not need it.')
    .addHelpText('after', '\nExample:\n  $ kvs-client cert create-ca')
    .action((_: unknown, command: Command) => createCa(session, optionsOf(command)));
  cert
    .command('retire-ca')
    .description('remove all CAs but the newest from ca.crt, after certificates were replaced')
    .addHelpText('after', '\nExample:\n  $ kvs-client cert retire-ca')
    .action((_: unknown, command: Command) => retireCas(session, optionsOf(command).certsDir));
}

function addIssueCommands(cert: Command, session: Session): void {
  issuing(cert.command('create-node'))
    .description('create the certificate of a view leader or server')
    .argument(
      '[host...]',
      'names and IP addresses by which other processes reach the node; default: those that it has',
    )
    .addHelpText(
      'after',
      '\nExample:\n  $ kvs-client cert create-node db1.example.com 10.0.0.1 --ca kvs-certs ' +
        '--certs-dir db1',
    )
    .action(async (hosts: string[], _: unknown, command: Command) => {
      const { certsDir, ...options } = optionsOf(command);
      const { createNode } = await import('../files/certs-directory.js');
      await printCreated(session, await createNode(hosts, certsDir, issueOptions(options)));
    });
  issuing(cert.command('create-client'))
    .description('create the certificate of a client; the client `root` is an administrator')
    .argument('<name>', "1 to 64 of A-Z, a-z, 0-9, '.', '_', '@' and '-'")
    .addHelpText('after', '\nExample:\n  $ kvs-client cert create-client root')
    .action(async (name: string, _: unknown, command: Command) => {
      const { certsDir, ...options } = optionsOf(command);
      const { createClient } = await import('../files/certs-directory.js');
      await printCreated(session, await createClient(name, certsDir, issueOptions(options)));
    });
}

/** Adds the options of commands whose certificates a CA signs. */
function issuing(command: Command): Command {
  return creating(command, '1 year', 'replace existing files, to renew the certificate').option(
    '--ca <directory>',
    'directory of ca.crt and ca.key; default: that of --certs-dir',
  );
}

/** Adds the options of all commands that create certificates. */
function creating(command: Command, validity: string, force: string): Command {
  return command
    .option(
      '--expires <duration>',
      `time until the certificate expires, such as 90d; default: ${validity}`,
      parseValidity,
    )
    .option('--force', force);
}

function parseValidity(text: string): number {
  const ms = parseDuration(text);
  if (ms <= LONGEST_DAYS * DAY_MS) return ms;
  throw new InvalidArgumentError(`The longest time is ${LONGEST_DAYS}d.`);
}

/** Options of the command, of `cert` and of the program. */
function optionsOf(command: Command): Options {
  return { certsDir: './kvs-certs', ...command.optsWithGlobals<Partial<Options>>() };
}

function issueOptions({ ca, expires, force }: Omit<Options, 'certsDir'>): IssueOptions {
  return {
    ...(ca !== undefined && { caDir: ca }),
    ...(expires !== undefined && { validMs: expires }),
    ...(force !== undefined && { force }),
  };
}

async function createCa(session: Session, { certsDir, ...options }: Options): Promise<void> {
  const certs = await import('../files/certs-directory.js');
  await printCreated(session, await certs.createCa(certsDir, issueOptions(options)));
  const authorities = (await certs.listCertificates(certsDir)).filter(({ kind }) => kind === 'ca');
  if (authorities.length === 1) return;
  session.output.note(
    `ca.crt has ${authorities.length} CAs now: copy it to every node and client before you ` +
      'create new certificates; `kvs-client cert --help` shows all steps',
  );
}

async function retireCas(session: Session, dir: string): Promise<void> {
  const certs = await import('../files/certs-directory.js');
  const retired = await certs.retireCas(dir);
  await session.output.result(
    { retired },
    `${plural(retired, 'CA')} removed from ca.crt; copy it to every node and client`,
  );
}

async function printCreated(session: Session, { file, expires }: CertificateFile): Promise<void> {
  const at = expires.toISOString();
  await session.output.result({ file, expires: at }, `wrote ${file}, expires ${dayOf(expires)}`);
}

async function list(session: Session, dir: string): Promise<void> {
  const { output } = session;
  const { listCertificates } = await import('../files/certs-directory.js');
  const certificates = await listCertificates(dir);
  const rows = certificates.map((one) => [one.file, one.name, one.kind, dayOf(one.expires)]);
  await output.list(
    certificates.map(({ expires, ...fields }) => ({ ...fields, expires: expires.toISOString() })),
    output.table(['FILE', 'NAME', 'KIND', 'EXPIRES'], rows),
  );
  for (const { file, name, kind, expires } of certificates) {
    const leftMs = expires.getTime() - Date.now();
    if (leftMs > WARNING_MS) continue;
    const when =
      leftMs > 0 ? `expires in ${plural(Math.floor(leftMs / DAY_MS), 'day')}` : 'has expired';
    const hint = kind === 'ca' ? 'see `kvs-client cert --help`' : 'create it again with --force';
    output.note(`${file}: the certificate of ${name} ${when}; ${hint}`);
  }
}

function dayOf(date: Date): string {
  return date.toISOString().slice(0, 10);
}
