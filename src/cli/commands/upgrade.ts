import type { Command } from 'commander';

import { memberStateOf } from '../../client/health.js';
import { internals } from '../../client/internal.js';
import type { Build } from '../../core/common/build.js';
import type { GetStatusResponse, UpgradeStatus } from '../../wire/gen/kvs/v1/leader.js';
import type { Session } from '../client/session.js';
import { leaderFields } from './leader.js';

/** Adds `upgrade`, which shows and finalizes an upgrade. */
export function addUpgradeCommands(program: Command, session: Session): void {
  const upgrade = program.command('upgrade').description('show or finalize an upgrade of kvs');
  upgrade
    .command('status')
    .description('show the build of each process, and the active protocol version')
    .addHelpText('after', '\nExample:\n  $ kvs-client upgrade status')
    .action(() => show(session));
  upgrade
    .command('finalize')
    .description('activate the newest protocol version; former builds cannot start after that')
    .addHelpText('after', '\nExample:\n  $ kvs-client upgrade finalize')
    .action(() => finalize(session));
}

async function show({ output, surroundings, target }: Session): Promise<void> {
  const answer = await surroundings.status(target);
  const processes = processesOf(answer);
  const cells = processes.map((one) => {
    const protocols = `${one.oldest_protocol}-${one.newest_protocol}`;
    const build = one.build === null ? ['-', '-'] : [one.build, protocols];
    return [one.process, one.address, one.state, ...build];
  });
  const { upgrade } = answer;
  const lines = [
    output.table(['PROCESS', 'ADDRESS', 'STATE', 'BUILD', 'PROTOCOLS'], cells),
    ...(upgrade === undefined ? [] : ['', upgradeLine(upgrade)]),
  ];
  await output.result({ ...upgradeFields(upgrade), processes }, lines.join('\n'));
}

function processesOf({ leaders, members }: GetStatusResponse) {
  return [
    ...leaders.map((leader) => {
      const { address, role, build } = leader;
      const state = leaderFields(leader).state === 'up' ? role : 'silent';
      return processFields('view leader', address, state, build);
    }),
    ...members.flatMap((status) => {
      if (status.member === undefined) return [];
      const { ordinal, address, build } = status.member;
      return processFields(`server ${ordinal}`, address, memberStateOf(status), build);
    }),
  ];
}

function processFields(process: string, address: string, state: string, build?: Build) {
  return {
    process,
    address,
    state,
    build: build?.name ?? null,
    oldest_protocol: build?.oldestProtocol ?? null,
    newest_protocol: build?.newestProtocol ?? null,
  };
}

async function finalize(session: Session): Promise<void> {
  const client = await session.connect();
  const { epoch, protocol, formerProtocol } = await internals(client).finalizeUpgrade();
  await session.output.result(
    { epoch, protocol, former_protocol: formerProtocol },
    protocol === formerProtocol
      ? `nothing changes: protocol version ${protocol} is active, and no process has a newer one`
      : `protocol version ${protocol} is active from epoch ${epoch} on`,
  );
}

export function upgradeFields(upgrade: UpgradeStatus | undefined): object | null {
  if (upgrade === undefined) return null;
  const { state, protocol, newestProtocol, builds, lacking } = upgrade;
  return { state, protocol, newest_protocol: newestProtocol, builds, lacking };
}

/** Returns the builds, the protocol version, and what is left to do. */
export function upgradeLine({ state, protocol, newestProtocol, builds }: UpgradeStatus): string {
  const what = `kvs ${builds.join(' and ')}, protocol version ${protocol}`;
  if (state === 'current') return what;
  if (state === 'mixed')
    return `${what}; the processes run different kvs versions: finish the upgrade, or roll it back`;
  const next = `\`kvs-client upgrade finalize\` activates version ${newestProtocol}`;
  return `${what}; the upgrade is not finalized: ${next}`;
}
