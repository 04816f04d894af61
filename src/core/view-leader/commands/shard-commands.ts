import type { ShardTable } from '../../placement/shards.js';
import type { EpochEvent } from '../../reports/epoch-event.js';
import { problemText } from '../../reports/problem-texts.js';
import { candidates, type Member } from '../../view/view.js';
import type { NextView } from '../next-view.js';
import { cannot, type OperatorRefusal, unknownServer } from '../operator-refusal.js';
import type { Planner } from '../rebalance/planner.js';
import { type PreviewAnswer, previewOf } from '../rebalance/preview.js';
import { serversForWrites, splitOf } from '../rebalance/shard-assignment.js';

export type ShardSpread = 'even' | 'seeded';
export const SPREADS: readonly ShardSpread[] = ['even', 'seeded'];

export type ShardAnswer = { readonly ok: true } | OperatorRefusal;

/** The commands of an operator for the policy `shards`. */
export class ShardCommands {
  constructor(
    private readonly draft: NextView,
    private readonly planner: Planner,
  ) {}

  /** Moves the server to a shard, whose identity, table and data it takes over. */
  addMember(shard: number, id: string): ShardAnswer {
    const refusal = this.objection(shard);
    if (refusal !== null) return refusal;
    const member = this.draft.memberById(id);
    if (member === undefined) return unknownServer(id);
    if (member.shard === shard) {
      const reason = { kind: 'shard-pinned', server: member.ordinal, shard } as const;
      if (!member.pinned) this.draft.setMember({ ...member, pinned: true }, reason);
      return { ok: true };
    }
    const left = this.planner.shards.sizes()[member.shard - 1] ?? Infinity;
    const least = serversForWrites(this.draft);
    if (left <= least) {
      const kept = `only ${left - 1} of the ${least} servers that it needs; add a server first`;
      const why = `shard ${member.shard} would keep ${kept}`;
      return cannot('TOO_FEW_SERVERS', `server ${member.ordinal} cannot leave its shard: ${why}`);
    }
    const what = { kind: 'shard-joined', server: member.ordinal, shard } as const;
    return this.change([{ ...member, shard, pinned: true }], null, what);
  }

  /** Changes the number of shards, and spreads the present servers over them again. */
  reshard(shardCount: number): ShardAnswer {
    const split = this.splitInto(shardCount);
    if ('code' in split) return split;
    const what = {
      kind: 'resharded',
      from: this.draft.parameters.shardCount,
      to: shardCount,
    } as const;
    return this.change(this.planner.shards.membersIn(split), shardCount, what);
  }

  /** Returns how much data another number of shards would move. Changes nothing. */
  preview(shardCount: number): PreviewAnswer {
    const split = this.splitInto(shardCount);
    if ('code' in split) return split;
    const { view } = this.draft;
    const members = new Map(view.members);
    for (const [ordinal, member] of members) {
      members.set(ordinal, { ...member, shard: split.get(ordinal) ?? 0, pinned: false });
    }
    const parameters = { ...view.parameters, shardCount };
    return previewOf({ ...view, members, parameters }, this.planner.disks);
  }

  private splitInto(shardCount: number): ShardTable | OperatorRefusal {
    const { policy, shardSpread } = this.draft.parameters;
    if (policy !== 'shards') {
      return cannot('TOO_FEW_SERVERS', `the placement policy is ${policy}, which has no shards`);
    }
    const servers = candidates(this.draft.members());
    const split = splitOf(servers, shardCount, shardSpread, serversForWrites(this.draft));
    if (!('kind' in split)) return split;
    return cannot('TOO_FEW_SERVERS', problemText(split, this.draft.view.members));
  }

  /** Drains the servers of a shard, so that its data goes to the others. */
  remove(shard: number): ShardAnswer {
    const refusal = this.objection(shard);
    if (refusal !== null) return refusal;
    const { draft } = this;
    const { shardCount } = draft.parameters;
    if (shardCount === 1)
      return cannot('LAST_SHARD', 'the only shard cannot be removed: it has all the data');
    const changed = draft.members().flatMap((member) => {
      if (member.shard === shard) return { ...member, shard: 0, pinned: false, drained: true };
      // The last shard takes the number that is free, so that the others keep theirs.
      return member.shard === shardCount ? { ...member, shard } : [];
    });
    return this.change(changed, shardCount - 1, { kind: 'shard-removed', shard });
  }

  /** Changes members and the number of shards, unless the disks have no space for the result. */
  private change(
    changed: readonly Member[],
    count: number | null,
    reason: EpochEvent,
  ): ShardAnswer {
    const { draft, planner } = this;
    const parameters = { ...draft.parameters, shardCount: count ?? draft.parameters.shardCount };
    const members = new Map([...draft.members(), ...changed].map((one) => [one.ordinal, one]));
    const refusal = planner.spaceObjection(candidates(Array.from(members.values())), parameters);
    if (refusal !== null) return refusal;
    if (count !== null) draft.setParameters(parameters, reason);
    for (const member of changed) draft.setMember(member, reason);
    planner.plan();
    return { ok: true };
  }

  private objection(shard: number): OperatorRefusal | null {
    const { policy, shardCount } = this.draft.parameters;
    if (policy !== 'shards') {
      return cannot('NO_SHARDS', `the placement policy is ${policy}, which has no shards`);
    }
    if (Number.isInteger(shard) && shard >= 1 && shard <= shardCount) return null;
    return cannot(
      'UNKNOWN_SHARD',
      `there is no shard ${shard}; the number of shards is ${shardCount}`,
    );
  }
}
