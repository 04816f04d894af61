// Checkouts that all take from one stock. peer-load.go has the same for etcd.
import { randomInt, randomUUID } from 'node:crypto';

import { RequestKind } from '../../cli/workload/mix.js';
import type { Operations } from '../../cli/workload/run.js';
import type { Namespace } from '../../client/index.js';
import type { Turn } from './system.js';

const STOCK = 1_000_000_000;
const PRICE = 3;

/** The keys of one turn. A balance begins at 0, and becomes negative. */
export class Shop implements Operations<unknown> {
  private sold = 0;

  private constructor(
    private readonly keys: Namespace<number>,
    private readonly turn: Turn,
  ) {}

  static async open(client: Namespace, turn: Turn): Promise<Shop> {
    const keys = client.json<number>(`shop/${randomUUID()}/`);
    await keys.set('stock', STOCK);
    return new Shop(keys, turn);
  }

  draw(): RequestKind {
    return RequestKind.Transaction;
  }

  async begin(): Promise<void> {
    const buyer = randomInt(this.turn.records);
    const [balance, order] = [`balance/${buyer}`, `order/${randomUUID()}`];
    if (this.turn.buysWith === 'steps') {
      await this.keys.setr([
        { key: 'stock', add: -1, ifNotNegative: true },
        { key: balance, add: -PRICE },
        { key: order, value: buyer, ifAbsent: true },
      ]);
    } else {
      await this.keys.update(['stock', balance, order], ([stock = 0, money = 0]) => {
        return stock > 0 ? [stock - 1, money - PRICE, buyer] : undefined;
      });
    }
    this.sold += 1;
  }

  /** Throws unless the stock, the orders and the balances agree with the acknowledged checkouts. */
  async verify(): Promise<void> {
    const { keys, sold } = this;
    const taken = STOCK - (await keys.get('stock'))!.value;
    const orders = await keys.count({ prefix: 'order/' });
    let paid = 0;
    for await (const { value } of keys.scan({ prefix: 'balance/' })) paid -= value;
    if (taken === sold && orders === sold && paid === sold * PRICE) return;
    throw new Error(`${sold} checkouts took ${taken} items, left ${orders} orders, paid ${paid}`);
  }
}
