// A response of any size, such as all sockets of a server, is sent in parts that fit into a batch.
import { randomUUID } from 'node:crypto';

import { clock } from '../../../runtime/clock.js';

/** Characters of a part. Each takes at most 3 bytes, also when it is escaped. */
const PART_LENGTH = 400_000;
/** The parts of a response are dropped after this time, because its sender may have died. */
const JOIN_MS = 60_000;

export interface Part {
  readonly id: string;
  readonly count: number;
  readonly text: string;
}

export function partsOf(text: string): Part[] {
  const [id, count] = [randomUUID(), Math.ceil(text.length / PART_LENGTH)];
  return Array.from({ length: count }, (_, at) => {
    return { id, count, text: text.slice(at * PART_LENGTH, (at + 1) * PART_LENGTH) };
  });
}

export class PartJoiner {
  readonly #texts = new Map<string, string[]>();

  /** Returns the whole text with its last part, and otherwise null. */
  add({ id, count, text }: Part): string | null {
    const texts = this.#texts.get(id) ?? [];
    if (texts.push(text) === 1) {
      this.#texts.set(id, texts);
      clock.setTimeout(() => this.#texts.delete(id), JOIN_MS).unref();
    }
    return texts.length === count ? texts.splice(0).join('') : null;
  }
}
