// Warnings about acknowledged writes that in-sync replicas lack, because disks have returned older.
import { commandText } from '../../common/advice.js';
import type { Ordinal } from '../../common/ids.js';
import { bucketsIn, isGivenUp, type LogRow, type Member, type View } from '../../view/view.js';
import type { Account } from './cluster-condition.js';

/** Returns the servers that keep acknowledged writes which the in-sync replicas lack. */
export function keepersIn(view: View): Member[] {
  return Array.from(view.members.values()).filter(({ ordinal, keptBuckets = 0 }) => {
    return keptBuckets > 0 && !isGivenUp(view, ordinal);
  });
}

export function keptWarning({ ordinal, keptBuckets, launch }: Member): string {
  const directory = launch?.dataDir ?? 'DIRECTORY';
  const extract = commandText('kvs-server', '--data-dir', directory, '--extract', 'kept');
  return (
    `acknowledged writes are missing: the replicas of ${keptBuckets} buckets have continued from ` +
    `outdated disks, and server ${ordinal} keeps a copy with writes that they lack; to read that ` +
    `copy, stop the server and run ${extract} on its machine, which says how to continue; ` +
    `to give the copy up, with the server started again: ${resumeText([ordinal])}`
  );
}

/** Warns of logs that wait, because every replica that runs is outdated; '' if there are none. */
export function outdatedWarning(account: Account): string {
  const rows = account.logsThatAre('closed').filter((row) => isOutdatedOnly(account, row));
  if (rows.length === 0) return '';
  const all = Array.from(new Set(rows.flatMap(({ replicas }) => replicas))).toSorted(
    (a, b) => a - b,
  );
  const [outdated, away] = [all.filter(account.isUp), all.filter((one) => !account.isUp(one))];
  const start = away.length > 0 ? `start server ${away.join(', ')}, which may have them; or ` : '';
  return (
    `${bucketsIn(rows)} buckets wait, because the data directory of server ` +
    `${outdated.join(', ')} is outdated: it lacks entries that were committed; ${start}start a ` +
    `server with a newer copy of its directory; or give up the missing writes: ` +
    resumeText(outdated)
  );
}

/** True if the replicas of the log that run are all outdated. */
export function isOutdatedOnly({ observed, isUp }: Account, { log, replicas }: LogRow): boolean {
  const running = replicas.filter(isUp);
  const isOutdated = (one: Ordinal): boolean => !!observed.reports.get(one)?.outdated.includes(log);
  return running.length > 0 && running.every(isOutdated);
}

function resumeText(servers: readonly Ordinal[]): string {
  return commandText('kvs-client server resume', ...servers.map(String), '--accept-data-loss');
}
