import { Code } from '../../../core/common/codes.js';
import type { Key } from '../../../core/common/ids.js';
import { TRAITS } from '../../../core/common/operation-kinds.js';
import { Mode, namespaceNamed, USUAL_HISTORY } from '../../../core/view/namespace.js';
import { toText, type Violation } from '../../checkers/history.js';
import {
  DOOMED,
  HOSTILE_SPACES,
  HOSTILE_USER,
  HostileRequests,
  type HostileSpace,
} from '../../checkers/hostile-requests.js';
import type { Prng } from '../../checkers/prng.js';
import { HOSTILE_NODE } from '../network.js';
import type { Settings } from '../settings.js';
import type { World } from '../world.js';

/** What must succeed in a range of seeds. */
export const HOSTILE_KINDS = Object.values(TRAITS).map(({ label }) => `hostile ${label}`);
const BURST = { most: 12, everyMs: 30 } as const;

/** Gives a run several logs, so that transactions need a two-phase commit. */
export function forHostileClient(drawn: Settings): Settings {
  const view = { ...drawn.view, bucketCount: 8, policy: 'ring', shardCount: 0 };
  return { ...drawn, servers: Math.max(4, drawn.servers), view };
}

function nameOf(space: HostileSpace): string {
  return `hostile-${space}`;
}

/**
 * Sends `HostileRequests` to any server until the faults end, as a tenant and as a client that may
 * do everything. The assertions and the checkers of the other clients judge most of the run (R1).
 */
export class HostileClient {
  private readonly problems = new Set<string>();

  constructor(
    private readonly world: World,
    private readonly random: Prng,
    private readonly foreignKeys: readonly Key[],
    /** Numbers that other clients expect for their namespaces, which must be created first. */
    private readonly foreignSpaces: readonly number[],
  ) {
    this.prepare();
  }

  /** Call when the cluster is at rest. */
  judge(): Violation[] {
    for (const { machine } of this.world.running) {
      for (const { state } of machine.primaries) {
        const isLeft = Array.from(state.intents.values()).some(
          ({ atMs }) => atMs < state.clockMs - 10_000,
        );
        if (isLeft) this.problems.add(`a transaction keeps keys of log ${state.id} locked`);
      }
    }
    return Array.from(this.problems, (what) => ({ promise: 'R1', what, keys: [] }));
  }

  private get isOver(): boolean {
    return this.world.clock.now >= this.world.settings.chaosMs;
  }

  private prepare(): void {
    if (this.isOver) return;
    const { view, leader, clock } = this.world;
    const { foreignKeys, foreignSpaces } = this;
    const numberOf = (space: HostileSpace): number =>
      namespaceNamed(view, nameOf(space))?.number ?? 0;
    const missing = HOSTILE_SPACES.filter((space) => numberOf(space) === 0);
    if (missing.length > 0 || view.rows.length === 0) {
      for (const space of foreignSpaces.every((one) => view.namespaces.has(one)) ? missing : []) {
        const history = space === 'ordered' || space === 'restored' ? USUAL_HISTORY : null;
        const mode = space === 'causal' ? Mode.Causal : Mode.Strong;
        leader.createNamespace(nameOf(space), mode, 0, 0, history);
      }
      clock.after(100, () => this.prepare());
      return;
    }
    const rights = { admin: false, prefix: '', read: true, write: true };
    leader.setAccess(
      HOSTILE_USER,
      HOSTILE_SPACES.map((space) => ({ ...rights, namespace: nameOf(space) })),
    );
    const targets = {
      numberOf,
      foreignKeys,
      foreignSpaces: [0, ...foreignSpaces],
      buckets: view.rows.length,
    };
    for (const user of ['', HOSTILE_USER]) {
      this.burst(new HostileRequests(this.random.fork(`user ${user}`), targets, user));
    }
  }

  private burst(requests: HostileRequests): void {
    if (this.isOver) return;
    const { world, random } = this;
    for (let left = random.whole(1, BURST.most); left > 0; left -= 1) {
      const { operation } = requests.next();
      world.operate(
        HOSTILE_NODE,
        random.pick([...world.view.members.keys()]),
        operation,
        (result) => {
          requests.learn(operation, result);
          if (result.code === Code.Ok)
            world.coverage.count(`hostile ${TRAITS[operation.kind].label}`);
          if ([result, ...result.records].some(({ value }) => toText(value) === DOOMED)) {
            this.problems.add('a transaction whose condition failed has written a key');
          }
          if (result.code === Code.Damaged && world.damaged.size === 0) {
            this.problems.add(`intact data counts as damaged: ${result.detail}`);
          }
        },
      );
    }
    world.clock.after(random.between(0, 2 * BURST.everyMs), () => this.burst(requests));
  }
}
