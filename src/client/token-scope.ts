import { Code } from '../core/common/codes.js';
import { KvsError } from '../runtime/kvs-error.js';

/**
 * The cluster and the namespace that a token, a cursor or a lock belongs to (I1). A namespace that
 * was deleted and created again has another number, so it refuses those of the former one.
 */
export class TokenScope {
  private readonly start: string;

  constructor(
    readonly clusterId: string,
    /** Number of the namespace; 0: keys without one. */
    readonly namespace: number,
  ) {
    this.start = `${clusterId}:${namespace}:`;
  }

  /** Returns the origin and the position of a token; null if the text is not a token. */
  static split(token: string): { readonly origin: TokenScope; readonly position: string } | null {
    const [, clusterId = '', number, position] =
      /^([\w-]*):(\d{1,5}):(.*)$/.exec(token.trim()) ?? [];
    return position === undefined
      ? null
      : { origin: new TokenScope(clusterId, Number(number)), position };
  }

  /** Returns a token: `CLUSTER:NAMESPACE:POSITION`. */
  at(position: string | number): string {
    return this.start + position;
  }

  /** Throws `WRONG_CLUSTER` unless `what`, which has this origin, is of the cluster. */
  assertCluster(clusterId: string, what: string, hint: string): void {
    if (clusterId === this.clusterId) return;
    const why = `${what} belongs to another cluster: ${this.clusterId}, not ${clusterId}`;
    throw KvsError.ofCode(Code.WrongCluster, why, hint);
  }

  /** Throws `WRONG_CLUSTER` or `WRONG_NAMESPACE` unless `what` has the origin `wanted`. */
  assertEquals(wanted: TokenScope, what: string, hint: string): void {
    this.assertCluster(wanted.clusterId, what, hint);
    if (this.namespace === wanted.namespace) return;
    const why = `${what} belongs to another namespace, or to a deleted one with this name`;
    throw KvsError.ofCode(Code.WrongNamespace, why, hint);
  }
}
