// Loaded into a server with `--import`. Ends the process once, at an exact point of a distributed
// commit, if the file that names the point exists. Production code does not refer to it.
import { unlinkSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';

import { Coordinator } from '../../core/transactions/coordinator.js';
import type { Group } from '../../core/transactions/group.js';
import { type Entry, EntryKind } from '../../core/protocol/entry.js';

interface Private {
  decide(group: Group): void;
}

const directory = new URL(import.meta.url).searchParams.get('directory') ?? '';

function dieAt(point: string): void {
  try {
    // If several servers reach the point, the one that removes the file dies.
    unlinkSync(join(directory, point));
  } catch {
    return;
  }
  process.kill(process.pid, 'SIGKILL');
}

const prototype = Coordinator.prototype as unknown as Private & Pick<Coordinator, 'onCommitted'>;
const { decide, onCommitted } = prototype;

/** Every participant has voted yes, but the decision is not logged. */
prototype.decide = function (group) {
  if (group.members.some(group.mayCommit)) dieAt('before-decision');
  decide.call(this, group);
};

/** The decision is on every replica, but neither the client nor a participant has received it. */
prototype.onCommitted = function (entry: Entry) {
  const { commit = false, participants = [] } = entry.transaction ?? {};
  if (entry.kind === EntryKind.Commit && commit && participants.length > 1) {
    dieAt('after-decision');
  }
  onCommitted.call(this, entry);
};
