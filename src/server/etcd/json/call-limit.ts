/** Limits the calls of each user that run at once. Further ones wait, in the order of arrival. */
export class CallLimit {
  private readonly users = new Map<string, { running: number; waiting: Set<() => void> }>();

  /** `most`: 0 for no limit. */
  constructor(private readonly most: number) {}

  /** Calls `start` now or later. Returns a function that must be called once when the call ends. */
  enter(user: string, start: () => void): () => void {
    const calls = this.users.get(user) ?? { running: 0, waiting: new Set<() => void>() };
    this.users.set(user, calls);
    const startNext = (): void => {
      const [next] = calls.waiting;
      if (next === undefined || calls.running >= (this.most || Infinity)) return;
      calls.waiting.delete(next);
      calls.running += 1;
      next();
    };
    calls.waiting.add(start);
    startNext();
    return () => {
      if (!calls.waiting.delete(start)) calls.running -= 1;
      startNext();
      if (calls.running === 0) this.users.delete(user);
    };
  }
}
