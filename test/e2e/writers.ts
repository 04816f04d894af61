import type { KvsClient } from '../../src/client/index.js';
import { textOf } from '../../src/tools/bench/steady-load.js';
import { afterTest } from './support.js';

/** Valid values of a key: the last acknowledged one, and later ones with unknown outcome. */
interface Expected {
  acknowledged: string;
  readonly unknown: string[];
}

const LOADERS = 64;

/**
 * Writes with many workers, one write at a time each, and records all acknowledged values, so that
 * everything can be read back and compared.
 */
export class Writers {
  /** Number of writes that have ended, with or without success. */
  ended = 0;
  readonly failures: string[] = [];
  private readonly ledger = new Map<string, Expected>();
  private running: Promise<unknown> = Promise.resolve();
  private stopping = false;
  private written = 0;

  constructor(
    private readonly client: KvsClient,
    private readonly records: number,
    private readonly valueBytes: number,
  ) {}

  /** Writes every record once. */
  async fill(): Promise<void> {
    let next = 0;
    const loader = async (): Promise<void> => {
      while (next < this.records) await this.write(next++);
    };
    await Promise.all(Array.from({ length: LOADERS }, loader));
  }

  /** Starts `hands` workers over all records; `stop` or the end of the test ends them. */
  start(hands: number): void {
    this.stopping = false;
    afterTest(() => void (this.stopping = true));
    const hand = async (index: number): Promise<void> => {
      // Each worker has its own records, so that the order of writes to a record is known.
      for (let record = index; !this.stopping; record += hands) {
        if (record >= this.records) record = index;
        await this.write(record);
      }
    };
    this.running = Promise.all(Array.from({ length: hands }, (_, index) => hand(index)));
  }

  async stop(): Promise<void> {
    this.stopping = true;
    await this.running;
  }

  /** Reads every record back. Returns those with a wrong value. */
  async verify(): Promise<string[]> {
    const wrong: string[] = [];
    const keys = Array.from(this.ledger);
    let next = 0;
    const reader = async (): Promise<void> => {
      for (let at = next++; at < keys.length; at = next++) {
        const [key, { acknowledged, unknown }] = keys[at] ?? [
          '',
          { acknowledged: '', unknown: [] },
        ];
        const read = await this.client.get(key);
        const value = read === null ? 'nothing' : Buffer.from(read.value).toString();
        if (value !== acknowledged && !unknown.includes(value)) {
          wrong.push(`${key}: ${value.slice(0, 20)} instead of ${acknowledged.slice(0, 20)}`);
        }
      }
    };
    await Promise.all(Array.from({ length: LOADERS }, reader));
    return wrong;
  }

  private async write(record: number): Promise<void> {
    const key = `record/${record}`;
    this.written += 1;
    const value = textOf(`${this.written}/`, this.valueBytes);
    try {
      await this.client.set(key, value);
      this.ledger.set(key, { acknowledged: value, unknown: [] });
    } catch (error) {
      this.failures.push(String(error));
      const known = this.ledger.get(key) ?? { acknowledged: 'nothing', unknown: [] };
      known.unknown.push(value);
      this.ledger.set(key, known);
      // A closed client refuses at once, and a loop of refusals would let nothing else run.
      await new Promise(setImmediate);
    }
    this.ended += 1;
  }
}
