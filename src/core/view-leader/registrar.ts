import type { Ordinal } from '../common/ids.js';
import { isSuccessor, type Member, MemberState, protocolOf } from '../view/view.js';
import type { Liveness } from './failures/liveness.js';
import type { ReplicaRemoval } from './failures/replica-removal.js';
import { afterRestart } from './failures/slow-servers.js';
import type { FoundingGuard } from './founding-guard.js';
import type { NextView } from './next-view.js';
import type { Planner } from './rebalance/planner.js';
import {
  buildRefusal,
  isSame,
  refusalOf,
  type RegisterAnswer,
  type Registrant,
  renamedWith,
} from './registration.js';

/** Enters servers that join, restart or return into the view. */
export class Registrar {
  constructor(
    private readonly draft: NextView,
    private readonly founding: FoundingGuard,
    private readonly liveness: Liveness,
    private readonly removal: ReplicaRemoval,
    private readonly planner: Planner,
  ) {}

  /**
   * Registers a server that joins or returns. `certificate` is the name in its certificate, to
   * which its id is bound from now on; null if the cluster has no certificates.
   */
  register(request: Registrant, certificate: string | null, now: number): RegisterAnswer {
    const { reachability, starts, leaving } = this.liveness;
    const known = this.draft.memberById(request.id);
    const refusal =
      (this.draft.isFounded ? null : this.founding.refusalOf(request, now)) ??
      refusalOf(request, certificate, known, this.draft.view) ??
      buildRefusal(request, protocolOf(this.draft));
    if (refusal !== null) return refusal;
    const ordinal = known?.ordinal ?? this.draft.nextOrdinal();
    const { id, address, zone, machine, weight, incarnation, build } = request;
    const { drained = false, shard = 0, pinned = false, givenUp = 0, emptied } = known ?? {};
    const isNew = known?.incarnation !== incarnation || known.address !== address;
    reachability.registered(ordinal, isNew, now);
    const isLost = known !== undefined && reachability.lost.has(ordinal);
    const state = isLost ? known.state : MemberState.Up;
    const self = {
      ordinal,
      id,
      address,
      zone,
      machine,
      weight,
      incarnation,
      ...(build && { build }),
      ...(request.launch && { launch: request.launch }),
    };
    const bound = certificate ?? known?.certificate ?? '';
    let slowness = known?.slowness;
    if (slowness && isNew) slowness = afterRestart(slowness, this.draft.wallAt(now));
    const kept = { drained, shard, pinned, givenUp, ...(slowness && { slowness }) };
    const { keptBuckets, resumedIn } = known ?? {};
    const losses = { ...(keptBuckets && { keptBuckets }), ...(resumedIn && { resumedIn }) };
    const member = {
      ...self,
      ...kept,
      ...losses,
      ...(emptied && { emptied }),
      state,
      certificate: bound,
    };
    const hasCrashed =
      starts.has(ordinal) && known?.incarnation !== incarnation && !leaving.has(ordinal);
    leaving.delete(ordinal);
    this.liveness.hungUp.delete(ordinal);
    this.liveness.deaths.heard(ordinal, now);
    if (!isLost) this.liveness.detector.heard(ordinal, now);
    // The server has restarted, so its last heartbeat and any proposals to admit it as a replica
    // are discarded.
    if (known?.incarnation !== incarnation || starts.get(ordinal) !== request.start) {
      // A server that starts from an old copy of its disk reuses an `incarnation`, so its entry in
      // the view would not change. Rewriting the entry makes the registration wait for the pending
      // view, which may list this server as an in-sync replica.
      if (known?.incarnation === incarnation && starts.has(ordinal) && this.draft.changesRows) {
        this.draft.setMember(known, { kind: 'server-restarted', server: ordinal });
      }
      starts.set(ordinal, request.start);
      this.liveness.reports.delete(ordinal);
      this.draft.voidProposals((learner) => learner === ordinal);
      if (known !== undefined && (request.isFirst || known.incarnation !== incarnation)) {
        this.removal.marks.onStarted(ordinal, known.incarnation >= incarnation);
      }
    }
    this.removal.seals.onRegistered(ordinal);
    if (known === undefined) this.welcome(member, now);
    else if (!isSame(known, member)) {
      const isMoved = known.machine !== machine && !this.renameMachine(known, machine);
      if (known.state !== MemberState.Up) this.welcomeBack({ ...member, state: known.state }, now);
      else {
        const how = known.incarnation === incarnation && isNew ? 'readdressed' : 'restarted';
        const kind = `server-${hasCrashed ? 'crashed' : how}` as const;
        this.draft.setMember(member, { kind, server: ordinal });
      }
      if (known.weight !== weight || known.zone !== zone || isMoved) this.planner.planSoon(now);
    }
    const { clusterId } = this.draft.view;
    return { ok: true, ordinal, clusterId, view: this.draft.view };
  }

  /**
   * Call while a registration waits for the view store. The call counts as a heartbeat, because
   * a server sends no heartbeats until it is registered.
   */
  onWaiting(server: Ordinal, now: number): void {
    if (this.draft.isUp(server)) this.liveness.detector.heard(server, now);
  }

  /**
   * Records that the server's machine has a new name, for all servers on it. Returns false if the
   * server has moved to another machine instead.
   */
  private renameMachine(known: Member, machine: string): boolean {
    const isPresent = (server: Ordinal): boolean =>
      this.liveness.starts.has(server) && this.liveness.isLive(server);
    const renamed = renamedWith(known, machine, this.draft.members(), isPresent);
    for (const member of renamed) this.draft.setMember({ ...member, machine });
    return renamed.length > 0;
  }

  private welcome(member: Member, now: number): void {
    // A former server at this address is assumed to have exited, unless it reports again.
    for (const former of this.draft.members()) {
      if (isSuccessor(member, former)) this.liveness.reports.delete(former.ordinal);
    }
    this.draft.setMember(member, { kind: 'server-joined', server: member.ordinal });
    this.planner.planSoon(now);
  }

  /**
   * Marks a down or replaced server as up. It then catches up on the logs that are assigned to it.
   */
  welcomeBack(member: Member, now: number): void {
    const up = { ...member, state: MemberState.Up };
    this.draft.setMember(up, { kind: 'server-back', server: member.ordinal });
    this.removal.settleRows();
    // A returning server needs a new placement if it was replaced, or has no buckets because it was
    // down when they were first placed.
    const isOut = !this.draft.holders().has(member.ordinal);
    if (member.state === MemberState.Replaced || isOut) this.planner.planSoon(now);
  }
}
