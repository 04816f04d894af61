import { crowding, leastCrowded } from '../view/failure-domains.js';
import type { Ordinal } from '../common/ids.js';
import { type PlacementCandidate, type PlacementTable, quotas } from './placement.js';
import { isUniform, Spread } from './spread.js';

/** Shares are whole parts of this. */
const WHOLE = 2 ** 20;
/** Rounds in which the shares of teams are fitted to servers of different weights. */
const FITTINGS = 30;
/** What a share may be wrong by, in buckets. */
const INEXACT = 0.01;
/** Amounts that differ by less than this are equal but for rounding. */
const NOISE = 1e-6;
/** Most servers for which each exchange of a partner is judged by fitting all shares again. */
const FEW = 24;
/** Exchanges that are judged in one step. */
const TRIALS = 12;
/** No data moves for a more even load while no server holds more than this times its quota. */
const EVEN = 1.03;
/** Least fall of the squared errors for which data moves: about that of 2 % on one server. */
const LEAST_GAIN = 2e-4;

/**
 * The servers that hold the same buckets. Teams overlap: each server leads one, and is a partner in
 * others. Servers that can do without that form teams of their own: see `separate-teams.ts`.
 */
export interface Team {
  /** The leader first. In protocol version 1, it is the primary. */
  readonly members: readonly Ordinal[];
  /** Number of buckets. */
  readonly size: number;
}

/**
 * Forms a team for each server, spread as well as possible (H3). Teams of the previous table stay
 * as they are where they can.
 */
export function teamsOf(
  servers: readonly PlacementCandidate[],
  replicas: number,
  bucketCount: number,
  previous: PlacementTable | null,
): Team[] {
  const draft = new TeamDraft(servers, replicas, previous ?? []);
  draft.fill();
  draft.balance();
  return draft.sized(bucketCount);
}

class TeamDraft {
  private readonly teams: Ordinal[][];
  /** What each server is to hold by its weight, in parts of `WHOLE`. */
  private readonly quota: ReadonlyMap<Ordinal, number>;
  /** What each server holds more than that, in all of its teams. */
  private readonly excess = new Map<Ordinal, number>();
  private readonly byOrdinal: ReadonlyMap<Ordinal, PlacementCandidate>;
  /** Null if failure domains do not restrict the teams. */
  private readonly spread: Spread | null;
  /** Number of buckets that each server has led. */
  private readonly led = new Map<Ordinal, number>();

  constructor(
    private readonly servers: readonly PlacementCandidate[],
    private readonly replicas: number,
    previous: PlacementTable,
  ) {
    this.spread = isUniform(servers) ? null : new Spread(servers, replicas);
    this.quota =
      this.spread === null
        ? quotas(servers, WHOLE * replicas, WHOLE, new Map())
        : new Map(Array.from(this.spread.shares(), ([one, share]) => [one, share * WHOLE]));
    this.byOrdinal = new Map(servers.map((server) => [server.ordinal, server]));
    for (const [ordinal, quota] of this.quota) this.excess.set(ordinal, -quota);
    const former = formerTeams(previous);
    for (const [leader = 0] of previous) this.led.set(leader, (this.led.get(leader) ?? 0) + 1);
    this.teams = servers.map(({ ordinal }) => {
      // Domains leave little choice, so a server that led no team begins with one that it was in.
      const joined = this.spread === null ? [] : previous.find((set) => set.includes(ordinal));
      const partners = (former.get(ordinal) ?? joined ?? []).filter((one) => {
        return one !== ordinal && this.quota.has(one);
      });
      const team = [ordinal, ...partners.slice(0, replicas - 1)];
      for (const member of team) this.add(member, this.shareOf(team));
      return team;
    });
  }

  /** Gives every team all of its partners, and replaces those that crowd it. */
  fill(): void {
    for (const team of this.teams) {
      this.complete(team);
      while (this.spread?.isBest(this.serversOf(team)) === false) {
        const gains = team.map((_, at) => (at === 0 ? 0 : this.gainWithout(team, at)));
        const [crowded = 0] = team.splice(gains.indexOf(Math.max(...gains)), 1);
        this.add(crowded, -this.shareOf(team));
        this.complete(team);
      }
    }
  }

  /** Exchanges partners while that makes the loads more even. */
  balance(): void {
    const isCoarse = this.spread !== null && this.servers.length <= FEW;
    while (isCoarse ? this.exchangeFitted() : this.exchange());
  }

  /** Returns the teams with their numbers of buckets. */
  sized(bucketCount: number): Team[] {
    const { teams, quota, led } = this;
    const sizes = this.fitted().map((share) => Math.floor(share * bucketCount + INEXACT));
    const loads = this.loadsWith(sizes);
    // What rounding leaves over goes to teams that had one more before, because that moves nothing,
    // then where it makes the fullest server least full.
    const fullness = (at: number): number => {
      const team = teams[at] ?? [];
      const full = team.map((one) => ((loads.get(one) ?? 0) + 1) / (quota.get(one) ?? 1));
      const isKept = (led.get(team[0] ?? 0) ?? 0) > (sizes[at] ?? 0);
      return isOpen[at] === true ? Math.max(...full) - (isKept ? 1 : 0) : Infinity;
    };
    const isOpen = teams.map(() => true);
    const full = teams.map((_, at) => fullness(at));
    let left = bucketCount - sizes.reduce((sum, size) => sum + size, 0);
    for (; left > 0; left -= 1) {
      const best = full.indexOf(Math.min(...full));
      const grown = teams[best] ?? [];
      sizes[best]! += 1;
      isOpen[best] = false;
      for (const one of grown) loads.set(one, (loads.get(one) ?? 0) + 1);
      for (const [at, team] of teams.entries()) {
        if (team.some((one) => grown.includes(one))) full[at] = fullness(at);
      }
    }
    return teams.map((members, at) => ({ members, size: sizes[at] ?? 0 }));
  }

  /** What each server holds when the teams hold this much. */
  private loadsWith(amounts: readonly number[]): Map<Ordinal, number> {
    const loads = new Map<Ordinal, number>();
    for (const [at, team] of this.teams.entries()) {
      for (const one of team) loads.set(one, (loads.get(one) ?? 0) + (amounts[at] ?? 0));
    }
    return loads;
  }

  /** Shares of the teams, from 0 to 1, with which every server holds its quota, or nearly so. */
  private fitted(): number[] {
    const { quota, teams, replicas } = this;
    let shares = teams.map((team) => this.shareOf(team) / WHOLE);
    for (let round = 0; round < FITTINGS; round += 1) {
      const loads = this.loadsWith(shares);
      const wanted = shares.map((share, at) => {
        const ratios = (teams[at] ?? []).map((one) => quota.get(one)! / WHOLE / loads.get(one)!);
        return share * ratios.reduce((product, ratio) => product * ratio, 1) ** (1 / replicas);
      });
      const sum = wanted.reduce((total, share) => total + share, 0);
      shares = wanted.map((share) => share / sum);
    }
    return shares;
  }

  private shareOf([leader = 0]: readonly Ordinal[]): number {
    return (this.quota.get(leader) ?? 0) / this.replicas;
  }

  private add(server: Ordinal, share: number): void {
    this.excess.set(server, (this.excess.get(server) ?? 0) + share);
  }

  /** Adds the partners that crowd the team least, and of those the ones that lack the most. */
  private complete(team: Ordinal[]): void {
    const excessOf = ({ ordinal }: PlacementCandidate): number => this.excess.get(ordinal) ?? 0;
    while (team.length < this.replicas) {
      const { ordinal } = this.partnersFor(team).reduce((best, one) => {
        return excessOf(one) < excessOf(best) - NOISE ? one : best;
      });
      team.push(ordinal);
      this.add(ordinal, this.shareOf(team));
    }
  }

  private partnersFor(team: readonly Ordinal[]): PlacementCandidate[] {
    const others = this.servers.filter(({ ordinal }) => !team.includes(ordinal));
    return this.spread === null ? others : leastCrowded(others, this.serversOf(team));
  }

  /** Returns how much less the team is crowded with the best server in that place. */
  private gainWithout(team: readonly Ordinal[], at: number): number {
    const [best] = this.partnersFor(team.toSpliced(at, 1));
    return this.crowdingAt(team, at, team[at]!) - this.crowdingAt(team, at, best!.ordinal);
  }

  private crowdingAt(team: readonly Ordinal[], at: number, server: Ordinal): number {
    return crowding(this.byOrdinal.get(server)!, this.serversOf(team.toSpliced(at, 1)));
  }

  private serversOf(team: readonly Ordinal[]): PlacementCandidate[] {
    return team.map((one) => this.byOrdinal.get(one)!);
  }

  /**
   * Replaces the partner by which the loads get more even than by any other, of those that keep the
   * team spread. Returns false if nothing makes the loads more even.
   */
  private exchange(): boolean {
    const { excess } = this;
    const lacking = this.servers.filter(({ ordinal }) => excess.get(ordinal)! < -1);
    let best: { team: Ordinal[]; at: number; to: Ordinal; gain: number } | null = null;
    for (const team of this.teams) {
      const share = this.shareOf(team);
      for (let at = 1; at < team.length; at += 1) {
        const over = excess.get(team[at]!)!;
        if (over <= 1) continue;
        for (const { ordinal: to } of lacking) {
          if (team.includes(to)) continue;
          const under = excess.get(to)!;
          const after = Math.abs(over - share) + Math.abs(under + share);
          const gain = Math.abs(over) + Math.abs(under) - after;
          if (gain <= (best?.gain ?? 1)) continue;
          if (this.crowdingAt(team, at, to) > this.crowdingAt(team, at, team[at]!)) continue;
          best = { team, at, to, gain };
        }
      }
    }
    if (best === null) return false;
    const { team, at, to } = best;
    this.add(team[at]!, -this.shareOf(team));
    this.add(to, this.shareOf(team));
    team[at] = to;
    return true;
  }

  /**
   * Like `exchange`, for few teams that domains restrict. Their fitted shares are far from those of
   * their leaders, so exchanges are judged by the loads after fitting.
   */
  private exchangeFitted(): boolean {
    const { fullness, error } = this.fit();
    if (Math.max(...fullness.values()) <= EVEN) return false;
    const trials = this.teams.flatMap((team) =>
      team.slice(1).map((from, before) => {
        const at = before + 1;
        const { ordinal: to } = this.partnersFor(team.toSpliced(at, 1)).reduce((best, one) => {
          return fullness.get(one.ordinal)! < fullness.get(best.ordinal)! - NOISE ? one : best;
        });
        return { team, at, from, to, gain: fullness.get(from)! - fullness.get(to)! };
      }),
    );
    const best = trials.filter(({ gain }) => gain > NOISE).toSorted((a, b) => b.gain - a.gain);
    return best.slice(0, TRIALS).some(({ team, at, from, to }) => {
      team[at] = to;
      if (this.fit().error < error - LEAST_GAIN) return true;
      team[at] = from;
      return false;
    });
  }

  /** Returns each server's load by its quota after fitting, and the sum of the squared errors. */
  private fit(): { fullness: Map<Ordinal, number>; error: number } {
    const fullness = new Map<Ordinal, number>();
    let error = 0;
    for (const [one, load] of this.loadsWith(this.fitted())) {
      const quota = this.quota.get(one)! / WHOLE;
      fullness.set(one, load / quota);
      error += (load - quota) ** 2 / quota;
    }
    return { fullness, error };
  }
}

/** For each former leader, the partners that most of its buckets had. */
function formerTeams(previous: PlacementTable): Map<Ordinal, readonly Ordinal[]> {
  const counts = new Map<string, number>();
  const best = new Map<Ordinal, readonly Ordinal[]>();
  for (const set of previous) {
    const [leader = 0, ...partners] = set;
    const count = (counts.get(set.join()) ?? 0) + 1;
    counts.set(set.join(), count);
    const most = counts.get([leader, ...(best.get(leader) ?? [])].join()) ?? 0;
    if (count > most) best.set(leader, partners);
  }
  return best;
}
