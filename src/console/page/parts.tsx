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
  useLayoutEffect(() => {
    for (const cell of box.current!.querySelectorAll('td')) {
      const at = cell.cellIndex;
      if (!columns[at]!.includes('!')) cell.dataset['label'] = `${titles[at]} `;
    }
  });
  const all = toChildArray(children);
  const rows = all.filter((row) => !isValidElement(row) || row.type !== GroupRow);
  const isLong = rows.length > most;
  const titles = columns.map((column) => column.replaceAll(/[#!]/g, ''));
  return (
    <div ref={box} class="table">
      <table aria-label={name} class={isStacked ? 'stacked' : ''}>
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

/** `value`: null for a deletion. */
export function ValueExcerpt({ value }: { value: Excerpt | null }) {
  if (value === null) return <em class="bad">deleted</em>;
  if (value.bytes === 0) return <span class="muted">empty</span>;
  return (
    <>
      <code class="data">{value.data}</code>
      {value.isCut && <span class="muted">… {size(value.bytes)}</span>}
      {value.format === 'base64' && <span class="muted"> base64</span>}
    </>
  );
}

interface ButtonProps extends Parent {
  readonly class?: string;
  readonly isOff?: boolean;
  readonly onClick: (button: HTMLElement) => unknown;
}

/** While it is off it keeps the focus, which a button that is removed or `disabled` would lose. */
export function Button({ isOff = false, onClick, ...rest }: ButtonProps) {
  return (
    <button
      {...rest}
      type="button"
      aria-disabled={isOff}
      onClick={(event) => isOff || onClick(event.currentTarget)}
    />
  );
}

interface PagerProps<Start> extends Parent {
  readonly names: readonly [back: string, forward: string];
  /** Where each page after the first begins, up to the shown one. */
  readonly starts: readonly Start[];
  readonly next: Start | null;
  readonly onTurn: (starts: readonly Start[]) => void;
}

export function Pager<Start>({ names, starts, next, onTurn, children }: PagerProps<Start>) {
  const isShown = useRef(false);
  isShown.current ||= next !== null;
  return (
    <div class="actions">
      {children}
      {isShown.current && (
        <>
          <Button class="small" isOff={!starts.length} onClick={() => onTurn(starts.slice(0, -1))}>
            {names[0]}
          </Button>
          <Button class="small" isOff={next === null} onClick={() => onTurn([...starts, next!])}>
            {names[1]}
          </Button>
        </>
      )}
    </div>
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
  return <Button onClick={closeDialog}>{children}</Button>;
}
