import { Code } from '../core/common/codes.js';
import { type Resource, Shares } from '../core/common/shares.js';
import { KvsError } from '../runtime/kvs-error.js';
import type { ApiClient } from './api-client.js';

/** The resources of a console (R2). `docs/internals/bounds.md` has a row for each. */
export const CONSOLE_RESOURCES = {
  sessions: { name: 'sessions of the console', bound: 32, share: 1 / 4 },
  calls: { name: 'calls of the console', bound: 32, share: 1 / 2 },
  streams: { name: 'live views of the console', bound: 16, share: 1 / 4 },
} as const satisfies Record<string, Resource>;

/** A session without a call for this time is closed. An open page calls every second. */
const IDLE_MS = 10_000;

/** Counts one entry for the owner, and returns the function that gives it back. */
export function takeShare(shares: Shares, owner: string): () => void {
  if (!shares.hasCapacity(owner)) throw KvsError.ofCode(Code.Overloaded, shares.refusal(owner));
  shares.add(owner, 1);
  return () => shares.add(owner, -1);
}

interface Session {
  readonly client: ApiClient;
  readonly giveBack: () => void;
  calls: number;
  timer?: NodeJS.Timeout;
}

/** The connections to the cluster, one for each token in use. They hold no other state. */
export class Sessions {
  readonly shares = new Shares(CONSOLE_RESOURCES.sessions);
  private readonly byToken = new Map<string, Session>();

  constructor(
    private readonly connect: (token: string) => ApiClient,
    private readonly idleMs = IDLE_MS,
  ) {}

  /** Runs `work` with the client of the token. Throws `OVERLOADED` beyond the owner's share. */
  async use<T>(token: string, owner: string, work: (client: ApiClient) => Promise<T>): Promise<T> {
    const session = this.byToken.get(token) ?? this.open(token, owner);
    clearTimeout(session.timer);
    session.calls += 1;
    try {
      return await work(session.client);
    } catch (error) {
      // A client keeps both refusals for good, and a token that was made up must hold no place.
      const code = error instanceof KvsError ? error.code : '';
      if (code === 'UNAUTHENTICATED' || code === 'WRONG_CLUSTER') this.end(token, session);
      throw error;
    } finally {
      session.calls -= 1;
      if (session.calls === 0 && this.byToken.get(token) === session) {
        session.timer = setTimeout(() => this.end(token, session), this.idleMs).unref();
      }
    }
  }

  close(): void {
    for (const [token, session] of this.byToken) this.end(token, session);
  }

  private open(token: string, owner: string): Session {
    const giveBack = takeShare(this.shares, owner);
    try {
      const session = { client: this.connect(token), giveBack, calls: 0 };
      this.byToken.set(token, session);
      return session;
    } catch (error) {
      giveBack();
      throw error;
    }
  }

  private end(token: string, session: Session): void {
    if (this.byToken.get(token) !== session) return;
    this.byToken.delete(token);
    clearTimeout(session.timer);
    session.giveBack();
    session.client.close();
  }
}
