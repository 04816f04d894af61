// Elements that several pages have.
import { type ComponentChildren, isValidElement, toChildArray } from 'preact';
import { useEffect, useId, useLayoutEffect, useRef, useState } from 'preact/hooks';

import { count, size } from '../../runtime/units.js';
import type { CallRefusal, Excerpt } from '../protocol.js';
import { useColors } from './colors.js';
import { capitalized } from './format.js';

interface Parent {
  readonly children?: ComponentChildren;
}

export type Level = 'good' | 'warning' | 'critical' | 'info' | 'plain';

export function Card(props: Parent & { title: ComponentChildren; actions?: ComponentChildren }) {
  const id = useId();
  return (
    <section class="card" aria-labelledby={id}>
      <header>
        <h2 id={id}>{props.title}</h2>
        {props.actions && <div class="actions">{props.actions}</div>}
      </header>
      {props.children}
    </section>
  );
}

export function Badge({ level, children }: Parent & { level: Level }) {
  return <span class={`badge ${level}`}>{children}</span>;
}

export function Note({ children }: Parent) {
  return <p class="note">{children}</p>;
}

export function Empty({ children }: Parent) {
  return <p class="empty">{children}</p>;
}

export function Refused({ refusal, children }: Parent & { refusal: CallRefusal | null }) {
  if (refusal === null) return null;
  return (
    <div class="refusal" role="alert">
      <p>
        <code>{refusal.code}</code> {refusal.message}
      </p>
      {children ?? <Advice text={refusal.hint} />}
    </div>
  );
}

/** Shows a sentence in which commands stand between backticks. */
export function Advice({ text }: { text: string }) {
  return (
    <p>
      <Commands text={capitalized(text)} />
    </p>
  );
}

/** Shows a text with the commands that its backticks mark. */
export function Commands({ text }: { text: string }) {
  const parts = text.split('`');
  return <>{parts.map((part, at) => (at % 2 === 0 ? part : <code>{part}</code>))}</>;
}

interface TableProps extends Parent {
  readonly name: string;
  /** `#` after a name marks numbers, and `!` marks cells that need no label in a stacked row. */
  readonly columns: readonly string[];
  /** Number of rows that are shown until the user asks for all. */
  readonly most?: number;
}

/**
 * A table that never scrolls, because that would clip numbers. If its columns do not fit, each row
 * is stacked: its cells wrap, and have labels.
 */
export function Table({ name, columns, most = 10, children }: TableProps) {
  const box = useRef<HTMLDivElement>(null);
  const [isStacked, setStacked] = useState(false);
  const [showsAll, setShowsAll] = useState(false);
  useLayoutEffect(() => {
    const [outer, table] = [box.current!, box.current!.firstElementChild!];
    let neededPx = 0;
    const sizes = new ResizeObserver(() => {
      if (!table.classList.contains('stacked')) neededPx = table.scrollWidth;
      setStacked(neededPx > outer.clientWidth + 1);
    });
    for (const element of [outer, table]) sizes.observe(element);
    return () => sizes.disconnect();
  }, []);
  const all = toChildArray(children);
  const rows = all.filter((row) => !isValidElement(row) || row.type !== GroupRow);
  const isLong = rows.length > most;
  const titles = columns.map((column) => column.replaceAll(/[#!]/g, ''));
  const labels = titles.map((title, at) => {
    return [`--label-${at + 1}`, columns[at]!.includes('!') ? 'none' : `"${title} "`];
  });
  return (
    <div ref={box} class="table">
      <table
        aria-label={name}
        class={isStacked ? 'stacked' : ''}
        style={Object.fromEntries(labels)}
      >
        <thead>
          <tr>
            {titles.map((title, at) => (
              <th scope="col" class={columns[at]!.includes('#') ? 'number' : ''}>
                {title}
              </th>
            ))}
          </tr>
        </thead>
        <tbody>{isLong && !showsAll ? all.slice(0, all.indexOf(rows[most - 1]!) + 1) : all}</tbody>
      </table>
      {isLong && (
        <button type="button" class="small" onClick={() => setShowsAll(!showsAll)}>
          {showsAll ? `Show the first ${most}` : `Show all ${count(rows.length)}`}
        </button>
      )}
    </div>
  );
}

/** The heading of the rows that follow it in a table. */
export function GroupRow({ columns, children }: Parent & { columns: number }) {
  return (
    <tr class="group">
      <th colSpan={columns} scope="rowgroup">
        {children}
      </th>
    </tr>
  );
}

/** A bar that is filled to a share between 0 and 1. */
export function Meter({ share, color = 'var(--accent)' }: { share: number; color?: string }) {
  const width = `${100 * Math.min(1, share || 0)}%`;
  return (
    <span class="meter" aria-hidden="true">
      <span style={{ width, background: color }} />
    </span>
  );
}

export function Swatch({ color }: { color: string }) {
  return <span class="swatch" style={{ background: color }} />;
}

export function ServerName({ ordinal, isNew = false }: { ordinal: number; isNew?: boolean }) {
  return (
    <span class="server-name">
      <Swatch color={useColors()(ordinal)} />
      {isNew ? 'New server' : 'Server'} {ordinal}
    </span>
  );
}

export function Facts({ facts }: { facts: readonly (readonly [string, ComponentChildren])[] }) {
  return (
    <dl class="facts">
      {facts.map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

export function ValueExcerpt({ value }: { value: Excerpt }) {
  if (value.bytes === 0) return <span class="muted">empty</span>;
  return (
    <>
      <code class="data">{value.data}</code>
      {value.isCut && <span class="muted">… {size(value.bytes)}</span>}
      {value.format === 'base64' && <span class="muted"> base64</span>}
    </>
  );
}

/** A modal dialog. The browser keeps the focus in it, and closes it on Escape. */
export function Dialog(props: Parent & { title: string; onClose: () => void }) {
  const [dialog, id] = [useRef<HTMLDialogElement>(null), useId()];
  useEffect(() => dialog.current!.showModal(), []);
  return (
    <dialog ref={dialog} aria-labelledby={id} onClose={props.onClose}>
      <h2 id={id}>{props.title}</h2>
      {props.children}
    </dialog>
  );
}

/** Closes the dialog around the element, which returns the focus to where it was. */
export function closeDialog(element: Element): void {
  element.closest('dialog')?.close();
}

export function CloseButton({ children }: Parent) {
  return (
    <button type="button" onClick={(event) => closeDialog(event.currentTarget)}>
      {children}
    </button>
  );
}
