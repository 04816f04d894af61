import type { RegisterAnswer, Registrant } from './registration.js';

/** Code of all refusals of a view leader that has lost its view. Servers try again. */
export const VIEW_LOST = 'VIEW_LOST';
/** Code of the refusal of a new server that arrives too early. It tries again. */
export const TOO_EARLY = 'TOO_EARLY';

/** True for the code of a refusal by the `FoundingGuard`. */
export function isOfFounding(code: string): boolean {
  return code === VIEW_LOST || code === TOO_EARLY;
}

/**
 * Keeps a view leader without a view from founding a second cluster (I1). An empty data directory
 * looks the same at a first start and after the loss of a disk. Only the servers of an existing
 * cluster show the difference, so new servers wait until those have had time to register.
 */
export class FoundingGuard {
  /** Why no cluster is founded while this process runs; '' if there is no such reason. */
  objection = '';

  constructor(
    private readonly ownId: string,
    /** Until this time no new server is admitted and no cluster is founded, monotonic ms. */
    readonly untilMs: number,
  ) {}

  /** Call with each registration before the cluster is founded. Returns null if it may proceed. */
  refusalOf({ clusterId }: Registrant, now: number): RegisterAnswer | null {
    if (this.objection === '' && clusterId !== '' && clusterId !== this.ownId) {
      this.objection =
        'the view leader has no view (stored cluster configuration), but servers of cluster ' +
        `${clusterId} try to join; their data is kept; restart the view leader with its former ` +
        'data directory, or with --recover if that is lost; to create a new cluster instead, ' +
        'stop those servers and restart the view leader';
    }
    if (this.objection !== '') return { ok: false, code: VIEW_LOST, message: this.objection };
    if (now >= this.untilMs) return null;
    const message =
      'the view leader has just started, and waits for servers of an existing cluster before it ' +
      'creates a new one';
    return { ok: false, code: TOO_EARLY, message };
  }
}
