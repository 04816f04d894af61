// Four shops each sell 1,000 items to 64 buyers, through kills, pauses and a join (D3, D4).
import { setTimeout as sleep } from 'node:timers/promises';

import { expect, jest, test } from '@jest/globals';

import { type KvsClient, KvsError, type Namespace } from '../../../src/client/index.js';
import type { LocalCluster } from '../../../src/tools/harness/local-cluster.js';
import { clientOf, startCluster, untilLogs } from '../support.js';

jest.setTimeout(600_000);

const ITEMS = 1000;
const BUYERS = Array.from({ length: 64 }, (_, at) => at);
const CLIENTS = 8;
const BALANCE = 10_000;
/** Each round has one fault. In the last one the items are sold out. */
const ROUNDS = [
  'kill',
  'kill',
  'pause',
  'pause',
  'join',
  'kill',
  'pause all',
  'pause all',
] as const;
const ITEMS_OF_BUYER_IN_ROUND = 2;
/** A fault begins when a shop has sold this many items in the round. */
const SOLD_BEFORE_FAULT = 16;
/** Longer than a server may be silent before it is replaced as primary, ms. */
const AWAY_MS = 2500;
/** Longer than the default timeout, so that outcomes are unknown, ms. */
const ALL_AWAY_MS = 6500;
/** An order is the price that was paid, or this mark. */
const CANCELLED = -1;

/** Resolves to the stock after the sale; null if the item is sold out. */
type Checkout = (keys: Namespace<number>, balance: string, order: string) => Promise<number | null>;

const CHECKOUTS = {
  async update(keys, account, order) {
    const names = ['stock', 'price', account, 'till', order];
    const [left, , , , placed] = await keys.update(names, ([stock, price, balance, till, old]) => {
      if (stock === 0 || old !== undefined) return undefined;
      return [stock! - 1, undefined, balance! - price!, till! + price!, price];
    });
    return placed === null ? null : left!.value;
  },

  async steps(keys, account, order) {
    for (;;) {
      const { value: price, version } = (await keys.get('price'))!;
      try {
        const { sums } = await keys.setr([
          { key: 'stock', add: -1, ifNotNegative: true },
          { key: 'price', check: true, ifVersion: version },
          { key: account, add: -price, ifNotNegative: true },
          { key: 'till', add: price },
          { key: order, value: price, ifAbsent: true },
        ]);
        return sums[0]!;
      } catch (error) {
        if (!(error instanceof KvsError) || error.code !== 'CONDITION_NOT_MET') throw error;
        if (error.key === 'stock') return null;
        // In an ordered namespace, a fault may keep the library from finding the key.
        if ((error.key ?? 'price') !== 'price') throw error;
      }
    }
  },
} satisfies Record<string, Checkout>;

function mayRetry(error: unknown): error is KvsError {
  return error instanceof KvsError && (error.retryable || error.code === 'CONFLICT');
}

/** Repeats an idempotent call until it succeeds. The end of the test closes its client. */
async function insist<T>(call: () => Promise<T>): Promise<T> {
  for (; ; await sleep(100)) {
    try {
      return await call();
    } catch (error) {
      if (!mayRetry(error)) throw error;
    }
  }
}

class Shop {
  /** The orders that the buyers believe they have placed, with the stock that they were told. */
  readonly sold = new Map<string, number | 'unknown'>();
  private orders = 0;
  private readonly handles: readonly Namespace<number>[];

  constructor(
    clients: readonly KvsClient[],
    readonly name: string,
    private readonly checkout: Checkout,
  ) {
    this.handles = clients.map((client) => client.namespace(name).json<number>());
  }

  async open(): Promise<void> {
    const balances = BUYERS.map((buyer) => [`balance/${buyer}`, BALANCE] as const);
    const values = [['stock', ITEMS], ['price', 1], ['till', 0], ...balances] as const;
    await this.handles[0]!.setr(values.map(([key, value]) => ({ key, value })));
  }

  async raisePrice(price: number): Promise<void> {
    await insist(() => this.handles[0]!.update('price', (old) => Math.max(old!, price)));
  }

  /** Buys one item, unless they are sold out. */
  async buy(buyer: number): Promise<void> {
    const keys = this.handles[buyer % CLIENTS]!;
    for (; ; await sleep(100)) {
      // Each attempt has its own order, so one that fails and yet takes effect is found at the end.
      const order = `order/${buyer}/${++this.orders}`;
      try {
        const stock = await this.checkout(keys, `balance/${buyer}`, order);
        if (stock !== null) this.sold.set(order, stock);
        return;
      } catch (error) {
        if (!mayRetry(error)) throw error;
        if (error.outcome !== 'unknown') continue;
      }
      // A read would not do, because the transaction may still commit, unless its order exists.
      const cancel = (old?: number) => (old === undefined ? CANCELLED : undefined);
      if ((await insist(() => keys.update(order, cancel)))!.value === CANCELLED) continue;
      this.sold.set(order, 'unknown');
      return;
    }
  }

  async audit(): Promise<void> {
    const entries = await insist(() => this.handles[0]!.scan().toArray());
    const values = new Map(entries.map(({ key, value }) => [String(key), value]));
    const orders = entries
      .filter(({ key, value }) => String(key).startsWith('order/') && value !== CANCELLED)
      .toSorted((one, other) => one.version - other.version);
    const paid = (prefix: string): number =>
      orders.reduce((sum, { key, value }) => sum + (String(key).startsWith(prefix) ? value : 0), 0);
    const prices = orders.map(({ value }) => value);
    const told = orders.map(({ key }) => this.sold.get(String(key)));
    expect({
      name: this.name,
      stock: values.get('stock'),
      sold: [orders.length, this.sold.size],
      told,
      prices,
      till: values.get('till'),
      balances: BUYERS.map((buyer) => values.get(`balance/${buyer}`)),
    }).toEqual({
      name: this.name,
      stock: 0,
      sold: [ITEMS, ITEMS],
      told: told.map((stock, at) => (stock === 'unknown' ? stock : ITEMS - 1 - at)),
      // The price only rises, so a lower one was paid after it had been replaced.
      prices: prices.toSorted((one, other) => one - other),
      till: paid('order/'),
      balances: BUYERS.map((buyer) => BALANCE - paid(`order/${buyer}/`)),
    });
  }
}

async function strike(cluster: LocalCluster, round: number): Promise<void> {
  const [fault, victim] = [ROUNDS[round], cluster.servers[round % 4]!];
  if (fault === 'join') await cluster.addServer();
  else if (fault !== 'kill') {
    const paused = fault === 'pause' ? [victim] : cluster.servers;
    for (const server of paused) server.signal('SIGSTOP');
    await sleep(fault === 'pause' ? AWAY_MS : ALL_AWAY_MS);
    for (const server of paused) server.signal('SIGCONT');
  } else {
    await victim.kill();
    await sleep(AWAY_MS);
    victim.spawn();
    await victim.ready();
  }
}

test('each item is sold once, and stock, orders and balances agree', async () => {
  const cluster = await startCluster(4);
  await untilLogs(cluster, 4);
  const clients = await Promise.all(Array.from({ length: CLIENTS }, () => clientOf(cluster)));
  const shops: Shop[] = [];
  for (const kind of ['hashed', 'ordered'] as const) {
    for (const [way, checkout] of Object.entries(CHECKOUTS)) {
      await clients[0]!.admin.namespaces.create(`${kind}-${way}`, { kind });
      shops.push(new Shop(clients, `${kind}-${way}`, checkout));
    }
  }
  await Promise.all(shops.map((shop) => shop.open()));

  for (const round of ROUNDS.keys()) {
    const due = Promise.withResolvers<void>();
    // The shops with updates are slower, so a fault finds them at work, too.
    const awaited = round % 2 === 0 ? 'hashed-steps' : 'ordered-steps';
    const buying = shops.flatMap((shop) => {
      const before = shop.sold.size;
      return BUYERS.map(async (buyer) => {
        for (let left = ITEMS_OF_BUYER_IN_ROUND; left > 0; left -= 1) {
          await shop.buy(buyer);
          if (shop.name === awaited && shop.sold.size - before >= SOLD_BEFORE_FAULT) due.resolve();
        }
      });
    });
    const disturbing = due.promise.then(() =>
      Promise.all([strike(cluster, round), ...shops.map((shop) => shop.raisePrice(round + 2))]),
    );
    await Promise.all([...buying, disturbing]);
  }
  for (const shop of shops) await shop.audit();
});
