import { useEffect, useState } from 'preact/hooks';

import type { CallRefusal, ChangeLine, ChangesRequest } from '../protocol.js';
import { followChanges, refusalOf } from './api.js';
import { clockTime, shortened } from './format.js';
import { Badge, Card, Empty, Refused, ValueExcerpt } from './parts.js';
import { linkTo } from './route.js';

const MOST_ROWS = 200;
/** Lines are gathered for this time, so that a busy prefix does not paint the page for each. */
const PAINT_MS = 200;

type Row = ChangeLine & { readonly number: number; readonly atMs: number };

/** The changes below a prefix, while the user watches them. */
export function LiveChanges({ isCausal, ...request }: ChangesRequest & { isCausal: boolean }) {
  const [state, setState] = useState<'off' | 'starting' | 'on'>('off');
  const [rows, setRows] = useState<readonly Row[]>([]);
  const [refusal, setRefusal] = useState<CallRefusal | null>(null);
  const isOff = state === 'off';
  useEffect(() => {
    if (isOff) return undefined;
    const stop = new AbortController();
    let [kept, number, timer] = [[] as Row[], 0, 0];
    const onLines = (lines: ChangeLine[]): void => {
      const added = lines.map((line) => ({ ...line, number: number++, atMs: Date.now() }));
      kept = [...added.toReversed(), ...kept].slice(0, MOST_ROWS);
      if (!stop.signal.aborted) setState('on');
      timer ||= setTimeout(() => {
        timer = 0;
        // The first line only says that the watch has begun.
        setRows(kept.filter((row) => row.number > 0 && row.type !== 'failed'));
      }, PAINT_MS);
    };
    setRefusal(null);
    followChanges(request, stop.signal, onLines).catch((error: unknown) => {
      if (stop.signal.aborted) return;
      setRefusal(refusalOf(error));
      setState('off');
    });
    return () => stop.abort();
  }, [isOff]);
  const keys =
    request.prefix === '' ? 'this namespace' : <code class="data">{request.prefix}</code>;
  if (isCausal) {
    return (
      <Card title="Live changes">
        <Empty>A causal namespace has no watches.</Empty>
      </Card>
    );
  }
  return (
    <Card
      title={<>Live changes {state === 'on' && <Badge level="info">watching</Badge>}</>}
      actions={
        <button type="button" onClick={() => setState(isOff ? 'starting' : 'off')}>
          {isOff ? 'Watch' : 'Stop'}
        </button>
      }
    >
      <Refused refusal={refusal} />
      {rows.length === 0 ? (
        <Empty>
          {isOff ? 'Watch to see each write to' : 'Waiting for writes to'} {keys}.
        </Empty>
      ) : (
        <ol class="changes scroll" tabIndex={0} aria-label="Changes, the newest first">
          {rows.map((row) => (
            <ChangeRow key={row.number} row={row} request={request} />
          ))}
        </ol>
      )}
    </Card>
  );
}

function ChangeRow({ row, request }: { row: Row; request: ChangesRequest }) {
  if (row.type !== 'change') {
    return <li class="gap">Too many changes to show. Some are skipped here.</li>;
  }
  return (
    <li>
      <time class="muted">{clockTime(row.atMs)}</time>
      <a class="data" tabIndex={-1} href={linkTo('keys', { ...request, key: row.key })}>
        {shortened(row.key)}
      </a>
      <span>
        <ValueExcerpt value={row.value} />
      </span>
    </li>
  );
}
