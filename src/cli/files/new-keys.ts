import { setImmediate } from 'node:timers';

import type { NewKey } from '../../client/internal.js';
import type { LogId } from '../../core/common/ids.js';
import { LIMITS } from '../../core/common/limits.js';
import { logFor } from '../../core/view/log-layout.js';
import { keyIn, Mode } from '../../core/view/namespace.js';
import type { View } from '../../core/view/view.js';
import type { Keys } from '../client/keys.js';

/** A larger record gains nothing from a batch, bytes. */
const RECORD_BYTES = 1024;
/** After a refused batch, this many times its records are written alone. */
const PAUSE_FACTOR = 16;

interface Batch extends PromiseWithResolvers<boolean> {
  readonly writes: NewKey[];
}

/**
 * Writes the small records of a bulk command together, with one `setr` for the keys of a log. It
 * only creates keys. So the caller still learns of each record that exists or is refused, when it
 * writes that alone.
 */
export class NewKeys {
  private readonly batches = new Map<LogId, Batch>();
  private paused = 0;

  private constructor(
    readonly keys: Keys,
    private readonly view: View,
  ) {}

  /** Once the view has changed, a batch may need a two-phase commit. */
  static async of(keys: Keys): Promise<NewKeys> {
    return new NewKeys(keys, await keys.inside.view());
  }

  /** Resolves to false if the record was not written, and must be written alone. */
  create(write: NewKey): Promise<boolean> | false {
    const { space } = this.keys;
    if (space.mode === Mode.Causal || write.key.length + write.value.length > RECORD_BYTES)
      return false;
    if (this.paused > 0) {
      this.paused -= 1;
      return false;
    }
    const log = logFor(keyIn(space.number, write.key), this.view);
    const batch = this.batches.getOrInsertComputed(log, () => {
      const made: Batch = { ...Promise.withResolvers<boolean>(), writes: [] };
      setImmediate(() => this.send(log, made));
      return made;
    });
    if (batch.writes.push(write) === LIMITS.setrWrites) this.send(log, batch);
    return batch.promise;
  }

  private send(log: LogId, batch: Batch): void {
    if (this.batches.get(log) !== batch) return;
    this.batches.delete(log);
    const { writes, resolve, reject } = batch;
    const onAnswer = (isWritten: boolean): void => {
      if (!isWritten) this.paused += PAUSE_FACTOR * writes.length;
      resolve(isWritten);
    };
    if (writes.length === 1) resolve(false);
    else this.keys.inside.create(writes).then(onAnswer, reject);
  }
}
