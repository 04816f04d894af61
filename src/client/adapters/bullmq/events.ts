import type { StreamReadRaw } from 'bullmq';

import { Code } from '../../../core/common/codes.js';
import { KvsError } from '../../../runtime/kvs-error.js';
import type { OrderedNamespace, Watch } from '../../index.js';
import { hasCode } from './errors.js';
import { asTexts } from './queries.js';
import { jsonIn } from './values.js';

/**
 * Reads the events of a queue. Each commit overwrites one key with its events, and a watch yields
 * every write. The id of an event is `REVISION-INDEX`. The namespace's history bounds the stream.
 */
export class Events {
  private watch: Watch<string> | null = null;
  /** The revision up to which all events were returned, or are gone. */
  private passed = 0;
  /** An id that kvs has not given out, and that stands for all events. */
  private foreignId: string | null = null;

  constructor(
    private readonly namespace: OrderedNamespace<string>,
    private readonly key: string,
    private readonly onGap: (error: KvsError) => void,
  ) {}

  /** Waits for the events after `id`. Returns null if there are none, or `signal` is aborted. */
  async after(id: string, signal: AbortSignal): Promise<StreamReadRaw> {
    if (this.passed === 0 && this.foreignId === null) await this.checkId(id);
    const parts = id === this.foreignId ? [] : id.split('-');
    const [revision = 0, index = Infinity] = parts.map((part) => Number(part) || 0);
    const after = Math.max(index === Infinity ? revision : revision - 1, this.passed, 1);
    try {
      this.watch ??= await this.namespace.watch({ key: this.key }, { after, signal });
      const element = await this.watch.next();
      if (element.done) this.watch = null;
      const [change] = element.done ? [] : element.value.changes;
      if (change === undefined) return null;
      this.passed = change.version;
      const events = (change.value ? jsonIn(change.value).split('\n') : []).map(
        (line, at): [string, string[]] => {
          const fields = Object.entries(asTexts(JSON.parse(line) as object));
          return [`${change.version}-${at}`, fields.flat()];
        },
      );
      return [[this.key, change.version === revision ? events.slice(index + 1) : events]];
    } catch (error) {
      this.watch = null;
      if (signal.aborted) return null;
      if (!hasCode(error, 'COMPACTED')) throw error;
      // The id 0 asks for all events that are left.
      const isMissing =
        revision > 0 && ((await this.namespace.get(this.key))?.version ?? 0) > after;
      this.passed = error.oldestRevision ?? (await this.namespace.revision());
      const why =
        'this listener fell behind, and missed queue events that kvs has already deleted ' +
        `(up to revision ${this.passed})`;
      const hint =
        'read the state of the jobs that you wait for; to keep events longer, use a namespace ' +
        'made with `kvs-client namespace create NAME --kind ordered --history 6h`';
      if (isMissing) this.onGap(KvsError.ofCode(Code.Compacted, why, hint));
      return null;
    }
  }

  /** The ids of Redis are times. A watch after such a revision would wait for ever. */
  private async checkId(id: string): Promise<void> {
    if (Number(id.split('-')[0]) <= (await this.namespace.revision())) return;
    this.foreignId = id;
    const why =
      `lastEventId ${id} is not from this namespace, so the listener begins with the oldest ` +
      'event that kvs has';
    this.onGap(KvsError.ofCode(Code.Invalid, why, 'store the id of the next event in its place'));
  }
}
