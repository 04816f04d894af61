import { setTimeout as sleep } from 'node:timers/promises';

import { MemberState, stageOf, type View } from '../core/view/view.js';
import type { DirectoryIdentity } from '../storage/data-directory.js';
import { CallError } from '../transport/grpc/call-error.js';
import { GrpcJsChannel } from '../transport/grpc/grpc-js-channel.js';
import type { Credentials } from '../transport/security/credentials.js';
import { guardOf, type GuardOptions } from '../transport/security/guard.js';
import { viewFromWire } from '../wire/convert-view.js';
import { type GetViewResponse, LeaderServiceService } from '../wire/gen/kvs/v1/leader.js';

type Identity = Pick<DirectoryIdentity, 'clusterId' | 'ordinal'>;

const CALL_MS = 3000;
/** A server that has just exited is not down yet. A start waits for that with these pauses. */
const UNTIL_DOWN = { pauses: 20, ms: 250 } as const;

/**
 * True if the cluster continues without this server, so that its copy may be set aside: it is in
 * sync nowhere (D6), and every log has an in-sync replica that is up.
 */
export function isReplaceableIn(view: View, { clusterId, ordinal }: Identity): boolean {
  const own = view.members.get(ordinal);
  if (view.clusterId !== clusterId || own?.drained !== false) return false;
  if (stageOf(own) !== 'down' && stageOf(own) !== 'replaced') return false;
  return view.logs
    .values()
    .every(
      ({ replicas }) =>
        !replicas.includes(ordinal) &&
        replicas.some((one) => view.members.get(one)?.state === MemberState.Up),
    );
}

/** Judges by the view of the active view leader. False if none answers. */
export async function isReplaceable(
  identity: Identity,
  leaders: readonly string[],
  options: GuardOptions,
): Promise<boolean> {
  const { credentials } = guardOf(
    options,
    () => new Map(),
    () => undefined,
  );
  for (let left: number = UNTIL_DOWN.pauses; left > 0; left -= 1) {
    const view = await Promise.any(leaders.map((one) => viewAt(one, credentials))).catch(
      () => null,
    );
    if (view === null || view.members.size < 2) return false;
    if (isReplaceableIn(view, identity)) return true;
    await sleep(UNTIL_DOWN.ms);
  }
  return false;
}

async function viewAt(address: string, credentials: Credentials): Promise<View | null> {
  const channel = new GrpcJsChannel(address, { credentials });
  const answer = await new Promise<GetViewResponse | CallError>((resolve) => {
    channel.unary(LeaderServiceService.getView, {}, { timeoutMs: CALL_MS }, resolve);
  });
  channel.close();
  if (answer instanceof CallError) throw answer;
  return answer.view === undefined ? null : viewFromWire(answer.view);
}
