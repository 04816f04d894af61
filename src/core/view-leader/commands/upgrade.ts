import { type Build, buildText } from '../../common/build.js';
import { isExpected, MemberState, protocolOf } from '../../view/view.js';
import type { NextView } from '../next-view.js';
import { type OperatorRefusal, unchanged } from '../operator-refusal.js';
import type { Planner } from '../rebalance/planner.js';

/** Most processes that a refusal names. */
const NAMED = 5;

/** A view leader. A standby's build is absent until it has sent a probe. */
export interface LeaderBuild {
  readonly address: string;
  readonly build?: Build | undefined;
}

/** How far an upgrade has come (C1). */
export interface UpgradeStatus {
  /** mixed: the builds differ · unfinalized: they are equal, and have a newer protocol version */
  readonly state: 'current' | 'mixed' | 'unfinalized';
  /** The active protocol version. */
  readonly protocol: number;
  /** The newest protocol version that any process has. */
  readonly newestProtocol: number;
  /** Names of the builds in use. */
  readonly builds: string[];
  /** The processes that keep `newestProtocol` from being activated, one phrase each. */
  readonly lacking: string[];
}

export type Finalized = { readonly ok: true; readonly former: number } | OperatorRefusal;

/** A rolling upgrade. `leaders`: all view leaders, this one included. */
export class Upgrade {
  constructor(
    private readonly draft: NextView,
    private readonly planner: Planner,
  ) {}

  status(leaders: readonly LeaderBuild[]): UpgradeStatus {
    const { draft } = this;
    const holders = draft.holders();
    // A server that has left, also by a drain, is checked when it registers again.
    const servers = draft.members().filter((one) => isExpected(one) || holders.has(one.ordinal));
    const all = [
      ...servers.map(({ ordinal, address, state, build }) => {
        const down = state === MemberState.Up ? '' : ', which is down,';
        return { name: `server ${ordinal} at ${address}${down}`, build };
      }),
      ...leaders.map(({ address, build }) => ({ name: `the view leader at ${address}`, build })),
    ];
    const known = all.flatMap(({ build }) => build ?? []);
    const protocol = protocolOf(draft);
    const newestProtocol = Math.max(protocol, ...known.map((build) => build.newestProtocol));
    const lacking = all.flatMap(({ name, build }) => {
      if ((build?.newestProtocol ?? protocol) >= newestProtocol) return [];
      return `${name} has ${build === undefined ? 'not stated its build' : buildText(build)}`;
    });
    const builds = Array.from(new Set(known.map(({ name }) => name))).toSorted();
    const alike = newestProtocol > protocol ? 'unfinalized' : 'current';
    const state = builds.length > 1 || lacking.length > 0 ? 'mixed' : alike;
    return { state, protocol, newestProtocol, builds, lacking };
  }

  /** Activates the newest protocol version, if all processes have it. It never falls again. */
  finalize(leaders: readonly LeaderBuild[]): Finalized {
    const { draft } = this;
    const { protocol: former, newestProtocol: protocol, lacking } = this.status(leaders);
    if (protocol === former) return { ok: true, former };
    if (lacking.length > 0) {
      const more = lacking.length > NAMED ? `, and ${lacking.length - NAMED} more` : '';
      const named = lacking.slice(0, NAMED).join(', ') + more;
      const what = `some processes lack protocol version ${protocol}; upgrade them first: ${named}`;
      return unchanged('UPGRADE_INCOMPLETE', what);
    }
    draft.setParameters({ ...draft.parameters, protocol }, { kind: 'upgrade-finalized', protocol });
    // The choice of primaries depends on the version.
    this.planner.loadsChanged = true;
    return { ok: true, former };
  }
}
