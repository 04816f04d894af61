import type { KvsError } from '../runtime/kvs-error.js';

/**
 * Without `Retry-After`, a pause is this share of the time for which the refusals have lasted,
 * within the limits. So an election in the etcd of Kubernetes delays a failover little (H1).
 */
const PAUSE = { share: 0.25, leastMs: 100, mostMs: 2000 } as const;
/** A longer `Retry-After` is shortened to this, because no server can fail over meanwhile. */
const MOST_RETRY_AFTER_MS = 30_000;

/**
 * Pauses the requests to API servers that are overloaded or unavailable.
 *
 * A refusal pauses only its route, because the others may lead to healthy API servers (H1). When
 * all routes have refused, they take turns, with one request after each pause.
 */
export class KubernetesBackoff<Route> {
  /** When the pause of each route ends, and that of all routes; times of `performance.now`. */
  private readonly endsMs = new Map<Route, number>();
  private commonEndMs = -Infinity;
  /** The routes that have refused since a request was last served, and when the first one did. */
  private readonly refusing = new Set<Route>();
  private sinceMs = 0;
  private refusal: KvsError | null = null;

  constructor(private readonly routes: number) {}

  /** Throws the last refusal again, because callers repeat their calls by themselves. */
  throwIfPaused(route: Route): void {
    const endMs = Math.max(this.commonEndMs, this.endsMs.get(route) ?? -Infinity);
    if (performance.now() < endMs) throw this.refusal!;
  }

  /** `retryAfter`: the header, in which Kubernetes gives seconds. */
  onRefused(route: Route, refusal: KvsError, retryAfter: string | undefined): void {
    const now = performance.now();
    if (this.refusing.size === 0) this.sinceMs = now;
    this.refusing.add(route);
    this.refusal = refusal;
    const pauseMs = Math.max(
      PAUSE.leastMs,
      Math.min(PAUSE.mostMs, PAUSE.share * (now - this.sinceMs)),
      Math.min(MOST_RETRY_AFTER_MS, 1000 * Number(retryAfter) || 0),
    );
    const isCommon = this.refusing.size === this.routes;
    if (isCommon) this.commonEndMs = now + pauseMs;
    this.endsMs.set(route, now + pauseMs * (isCommon ? this.routes : 1));
  }

  onServed(): void {
    this.refusing.clear();
    this.commonEndMs = -Infinity;
  }
}
