import { Code } from '../../core/common/codes.js';
import type { Revision } from '../../core/common/ordered.js';
import { KvsError } from '../../transport/kvs-error.js';

/**
 * The tokens of the watches of one namespace: `CLUSTER:NAMESPACE:POSITION`. A namespace that was
 * deleted and created again has another number, so it refuses the tokens of the former one.
 */
export class WatchTokens {
  private readonly start: string;

  constructor(
    private readonly clusterId: string,
    private readonly namespace: number,
  ) {
    this.start = `${clusterId}:${namespace}:`;
  }

  at(position: string | Revision): string {
    return this.start + position;
  }

  /** Returns the position in a token, or throws `INVALID`. `read` returns null for a wrong one. */
  positionIn<T>(token: string, read: (text: string) => T | null): T {
    const [cluster, space, text] = token.trim().split(':');
    if (text === undefined) throw refusal('is not one of a watch');
    if (cluster !== this.clusterId) throw refusal('is of another cluster');
    if (space !== String(this.namespace)) {
      throw refusal('is of another namespace, or of a deleted one with this name');
    }
    const position = read(text);
    if (position === null) throw refusal('is not one of a watch of these keys');
    return position;
  }

  revisionIn(token: string): Revision {
    return this.positionIn(token, (text) => (/^\d{1,15}$/.test(text) ? Number(text) : null));
  }
}

function refusal(why: string): KvsError {
  return KvsError.ofCode(Code.Invalid, `the token ${why}`, 'begin a new watch with a snapshot');
}
