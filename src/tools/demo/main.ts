import { mkdirSync, mkdtempSync, rmSync } from 'node:fs';
import { join, relative } from 'node:path';
import process from 'node:process';
import { fileURLToPath } from 'node:url';

import { connect } from '../../client/index.js';
import { Demo } from './demo.js';
import { say, Stage } from './stage.js';
import { CommandError, Exit, failureLine } from '../../cli/exit-code.js';
import { type Daemon, LocalCluster } from '../harness/local-cluster.js';
import { onInterrupt } from '../harness/temporary-clusters.js';
import { makeProgram } from '../../cli/options.js';

const ROOT = fileURLToPath(new URL('../../../', import.meta.url));
/** Long enough for a busy machine. */
const TIMEOUT_S = 30;

/** Demonstrates a cluster. Resolves to 0 only if every step was verified. */
async function main(argv: string[]): Promise<number> {
  const program = makeProgram(
    'demo',
    'Starts a small cluster on this machine and shows it at work.',
  )
    .option('--keep', 'leave the cluster running')
    .addHelpText('after', '\nExample:\n  $ make run KEEP=1');
  try {
    program.parse(argv, { from: 'user' });
  } catch (error) {
    const { exitCode, message } = error as { exitCode: number; message: string };
    if (exitCode !== 0) process.stderr.write(`demo: ${message}\n`);
    return exitCode === 0 ? Exit.Done : Exit.Usage;
  }
  const keep = program.opts<{ keep?: boolean }>().keep === true;
  const runs = join(ROOT, '.kvs-run');
  mkdirSync(runs, { recursive: true });
  const directory = mkdtempSync(join(runs, 'demo-'));
  return show(directory, keep);
}

function stageIn(directory: string, detached: boolean, leaderOptions: string[] = []): Stage {
  const clientEnvironment = { KVS_TIMEOUT: `${TIMEOUT_S}s` };
  return new Stage(
    new LocalCluster({ directory, leaderOptions, clientEnvironment, detached, isLocalOnly: true }),
  );
}

async function show(directory: string, keep: boolean): Promise<number> {
  const stage = stageIn(directory, keep);
  const sharded = stageIn(join(directory, 'sharded'), false, [
    '--policy',
    'shards',
    '--shards',
    '1',
  ]);
  const daemons = (): Daemon[] => [...stage.cluster.daemons, ...sharded.cluster.daemons];
  const killAll = (): Promise<unknown> => Promise.all(daemons().map((daemon) => daemon.kill()));
  // Kills the daemons on any exit, unless the user wants to keep them.
  let leave = false;
  process.once('exit', () => {
    if (!leave) for (const daemon of daemons()) daemon.signal('SIGKILL');
  });
  const interrupted = new Promise<'interrupted'>((resolve) => {
    onInterrupt(() => resolve('interrupted'));
  });
  const demo = new Demo(
    stage,
    sharded,
    (leader) => connect({ addresses: leader, timeoutMs: TIMEOUT_S * 1000 }),
    join(ROOT, 'data', 'navaids.csv'),
  );
  const run = async (): Promise<void> => {
    say(
      `Each daemon also gets its own --data-dir and --ports-file in ${relative(ROOT, directory)}.`,
    );
    say(
      `kvs-client runs with KVS_LEADER and KVS_TIMEOUT=${TIMEOUT_S}s. All other options are shown.`,
    );
    await demo.run();
    if (keep) return;
    await stage.stop();
    say('\nAll processes stopped cleanly.');
  };
  try {
    const end = await Promise.race([run(), interrupted]);
    if (end === 'interrupted') {
      // After SIGHUP the terminal is gone, and a failed write must not end the cleanup.
      for (const stream of [process.stdout, process.stderr]) stream.on('error', () => undefined);
      process.stderr.write('\ninterrupted; stopping the cluster\n');
      await killAll();
      rmSync(directory, { recursive: true, force: true });
      process.exit(Exit.Interrupted);
    }
    if (keep) {
      leave = true;
      farewell(stage.cluster, directory);
      return Exit.Done;
    }
    rmSync(directory, { recursive: true, force: true });
    return Exit.Done;
  } catch (error) {
    const tails = daemons()
      .map((daemon) => daemon.logTail())
      .join('\n');
    await killAll();
    const what = error instanceof Error ? error.message : String(error);
    const kept = `everything was stopped; data and logs are in ${directory}`;
    const failure = new CommandError('FAILED', what, kept, Exit.Refused);
    process.stderr.write(`\n${tails}\n\n${failureLine('demo', failure)}`);
    return failure.exitCode;
  }
}

function farewell(cluster: LocalCluster, directory: string): void {
  const running = cluster.daemons.filter(({ alive }) => alive);
  for (const daemon of running) daemon.release();
  const pids = running.map(({ pid }) => pid).join(' ');
  const bin = relative(process.cwd(), join(ROOT, 'bin', 'kvs-client.js'));
  process.stdout.write(
    [
      '',
      `The first cluster keeps running. Its console is at http://${cluster.leader.ports?.http}/`,
      'To use it from a shell:',
      `  export KVS_LEADER=${cluster.leaderAddress}`,
      `  node ${bin} status`,
      'Stop it:',
      `  kill ${pids}; unset KVS_LEADER`,
      `Data and logs: ${directory}`,
      '',
    ].join('\n'),
  );
}

process.exitCode = await main(process.argv.slice(2));
