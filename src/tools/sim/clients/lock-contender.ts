import { Code } from '../../../core/common/codes.js';
import type { Key } from '../../../core/common/ids.js';
import {
  Field,
  type KeyRange,
  type KeyVersion,
  type LeaseId,
  newestUpTo,
  only,
  type OrderedAnswer,
  type OrderedRequest,
  Relation,
  type Revision,
} from '../../../core/common/ordered.js';
import { toBytes } from '../../checkers/history.js';
import type { Prng } from '../../checkers/prng.js';
import type { OrderedCaller, Put } from './ordered-caller.js';
import type { OrderedPlay } from './ordered-client.js';

const QUEUE: KeyRange = { start: 'lock/queue/', end: 'lock/queue0' };
/** The key that holders write. */
const GUARDED = 'guarded';
const TTL_MS = [200, 600];
const WAIT_MS = 100;
/** Number of former leases that a renewal names, to see that they stay ended. */
const FORMER_LEASES = 3;

/**
 * Takes a lock again and again with the requests of `client/ordered/lock.ts`, which cannot run here
 * because it uses promises and timers. Sometimes it dies as a waiter or a holder, or writes after
 * its lease has ended.
 */
export class LockContender {
  idle = false;
  private values = 0;
  /** The present lease comes first. */
  private leases: readonly LeaseId[] = [];
  private key: Key = '';
  private token: Revision = 0;

  constructor(
    private readonly caller: OrderedCaller,
    private lease: number,
    /** Number of clients that may have the lock at once. */
    private readonly holders: number,
    private readonly random: Prng,
    private readonly play: Pick<OrderedPlay, 'isCalm' | 'isOver'>,
  ) {
    this.next();
  }

  /** Begins anew. A key that is left in the queue stays until its lease ends. */
  private next(): void {
    if (this.play.isOver()) this.idle = true;
    else this.caller.world.clock.after(this.random.between(0, 200), () => this.join());
  }

  private ask(request: OrderedRequest, done: (answer: OrderedAnswer) => void): void {
    this.caller.call(request, this.play.isCalm(), ({ answer }) => {
      if (answer === null) this.next();
      else done(answer);
    });
  }

  private join(): void {
    this.lease += 1;
    const { lease } = this;
    this.ask({ type: 'grant', lease, ttlMs: this.random.pick(TTL_MS) }, (granted) => {
      this.leases = [lease, ...this.leases.slice(0, FORMER_LEASES)];
      this.key = `${placeOf(granted.revision)}/${lease}`;
      const success = [this.put(this.key, lease)];
      this.ask({ type: 'transact', conditions: [], success, failure: [] }, ({ revision }) => {
        this.token = revision;
        this.look();
      });
    });
  }

  /** Reads the older keys of the queue, and waits for the end of those next to its own. */
  private look(): void {
    const { holders, token } = this;
    this.read({ start: QUEUE.start, end: placeOf(token) }, (keys, revision) => {
      const older = keys.filter(({ created }) => created < token);
      const names = older.map(({ key }) => key);
      if (older.length < holders) this.hold();
      else this.awaitAny(names.toSorted(), revision, () => this.onGone(older.length));
    });
  }

  /** Call when one of `older` keys has left the queue. */
  private onGone(older: number): void {
    if (older === this.holders) this.hold();
    else this.look();
  }

  private awaitAny(names: readonly Key[], from: Revision, onGone: () => void): void {
    const range = { start: names[0]!, end: `${names.at(-1)!}\0` };
    const isNamed = ({ key }: KeyVersion): boolean => names.includes(key);
    const wait = (after: Revision): void => {
      this.watch(range, after, ({ changes, revision }) => {
        const versions = changes.flatMap((change) => change.versions);
        if (versions.some((one) => isNamed(one) && one.value === null)) onGone();
        else if (this.play.isOver() || this.random.chance(0.1)) this.leave();
        else this.renew(() => wait(revision));
      });
    };
    wait(from);
  }

  private hold(): void {
    const { caller, holders, key, random, token } = this;
    const { history, name: client, world } = caller;
    history.queue.granted({ client, queue: QUEUE, holders, token, seen: history.seen });
    const held = { field: Field.Created, relation: Relation.Equal, number: token };
    const conditions = [{ range: only(key), ...held, value: new Uint8Array(0) }];
    world.clock.after(random.pick([0, 20, 100, 300]), () => {
      const success = [this.put(GUARDED, 0)];
      this.ask({ type: 'transact', conditions, success, failure: [] }, () => this.leave());
    });
  }

  private leave(): void {
    if (this.random.chance(0.2)) this.next();
    else this.ask({ type: 'revoke', lease: this.lease }, () => this.next());
  }

  private renew(done: () => void): void {
    const { gone } = this.caller.history.leases;
    const leases = this.leases.filter((lease) => lease === this.lease || gone.has(lease));
    this.ask({ type: 'renew', leases }, (answer) => {
      if (answer.leases.some(({ lease, ttlMs }) => lease === this.lease && ttlMs > 0)) done();
      else this.next();
    });
  }

  private read(range: KeyRange, done: (keys: readonly KeyVersion[], at: Revision) => void): void {
    const options = newestUpTo(this.token, this.holders + 2);
    this.ask({ type: 'read', range, options }, ({ results, revision }) => {
      done(results[0]?.versions ?? [], revision);
    });
  }

  /** Reads the queue again if the watch fails. */
  private watch(range: KeyRange, after: Revision, done: (answer: OrderedAnswer) => void): void {
    const { history, name: client, world } = this.caller;
    const watched = { range, after, previous: false };
    const request = { type: 'changes', ...watched, waitMs: WAIT_MS } as const;
    const onAnswer = (answer: OrderedAnswer | null): void => {
      if (answer === null) this.look();
      else {
        history.sawChanges({ client, ...watched, answer }, false, world.clock.now);
        done(answer);
      }
    };
    this.caller.send(request, world.settings.attemptMs, ignore, (result) => {
      if (result?.code === Code.Ok) this.caller.listDeleted(result.ordered!, onAnswer);
      else onAnswer(null);
    });
  }

  private put(key: Key, lease: LeaseId): Put {
    this.values += 1;
    return { type: 'put', key, value: toBytes(`${this.caller.name}.${this.values}`), lease };
  }
}

function placeOf(revision: Revision): Key {
  return QUEUE.start + String(revision).padStart(16, '0');
}

function ignore(): void {
  // Each answer to a watch is right at its time.
}
