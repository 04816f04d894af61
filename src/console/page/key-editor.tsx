import type { ComponentChildren } from 'preact';
import { useMemo, useRef, useState } from 'preact/hooks';

import { size } from '../../runtime/units.js';
import {
  type CallRequest,
  type ClusterReport,
  KEY_ESCAPE,
  type KeyChange,
  type KeyDetails,
  type KeyHistory,
  type NamespaceRow,
} from '../protocol.js';
import { type ValueFormat, valueText } from '../values.js';
import { call, useAction, usePolling } from './api.js';
import * as model from './draft.js';
import { duration, shortened } from './format.js';
import {
  Badge,
  Button,
  Card,
  CloseButton,
  closeDialog,
  Dialog,
  Empty,
  Facts,
  Note,
  Pager,
  Refused,
  ServerName,
  ValueExcerpt,
} from './parts.js';
import { linkTo } from './route.js';

const FORMATS: Readonly<Record<ValueFormat, string>> = {
  text: 'Text',
  crlf: 'Text with CRLF',
  json: 'JSON, saved on one line',
  base64: 'Base64',
};
const CONFLICTS = {
  changed: 'This key was changed during your edit.',
  deleted: 'This key was deleted during your edit.',
  expired: 'This key has expired during your edit.',
} as const;
const HISTORY_ENDS = {
  created: 'There are no earlier versions.',
  compacted: 'Older versions have been compacted.',
} as const;

/** Drafts by the link to their key. They outlast a change of the page, and a new sign-in. */
const drafts = new Map<string, model.Draft & { readonly name: string }>();
addEventListener('beforeunload', (event) => {
  if (drafts.values().some(({ isEdited }) => isEdited)) event.preventDefault();
});

/** Links to the edited keys other than the open one. */
export function Unsaved({ namespace, current }: { namespace: string; current: string }) {
  const own = linkTo('keys', { namespace, key: current });
  const others = Array.from(drafts).filter(([link, { isEdited }]) => isEdited && link !== own);
  if (others.length === 0) return null;
  return (
    <nav class="waits actions" aria-label="Unsaved edits">
      Unsaved edits:
      {others.map(([link, { name }]) => (
        <a class="data" href={link}>
          {shortened(name)}
        </a>
      ))}
    </nav>
  );
}

interface EditorProps {
  readonly cluster: ClusterReport;
  readonly space: NamespaceRow;
  /** The key. */
  readonly name: string;
  readonly onChanged: () => void;
}

/** Shows a key as it changes. From the first edit on, the version that the user saw is fixed. */
export function KeyEditor({ cluster, space, name, onChanged }: EditorProps) {
  const place = { namespace: space.name, key: name };
  const link = linkTo('keys', place);
  const kept = drafts.get(link);
  const { data, refusal, reload } = usePolling<model.Stored>(link, 2000, async (signal, former) => {
    const atMs = performance.now();
    return model.storedOf(await call('key', place, signal), atMs, former ?? kept?.base);
  });
  // A read that began before the user's own write is out of date.
  const stored = kept && (data ? data.atMs < kept.base.atMs : kept.isEdited) ? kept.base : data;
  const draft = useMemo(() => stored && model.following(kept, stored), [kept, stored]);
  /** The state that a shown dialog would delete. */
  const [toDelete, setToDelete] = useState<model.Stored | null>(null);
  // Each new object also renders the changed draft.
  const [status, setStatus] = useState({ text: '' });
  const action = useAction();
  const form = useRef<HTMLFormElement>(null);
  const title = <code class="data">{name}</code>;
  if (stored === undefined || draft === undefined) {
    return (
      <Card title={title}>{refusal ? <Refused refusal={refusal} /> : <Empty>Loading…</Empty>}</Card>
    );
  }
  const { base, field, isEdited } = draft;
  const keep = (next: model.Draft, text = ''): void => {
    for (const [other, one] of drafts) if (!one.isEdited) drafts.delete(other);
    drafts.set(link, { ...next, name });
    setStatus({ text });
    action.reset();
  };
  const change = (seen: model.Stored, write: typeof save) =>
    action.run(() => {
      const request = { ...place, scope: seen.scope, version: seen.entry?.version ?? 0 };
      return write(request).finally(reload).then(onChanged);
    });
  const save = async (request: KeyChange): Promise<void> => {
    const bytes = model.bytesToSave(draft);
    if (bytes === null) {
      const message = `the text is not valid ${field.format}; nothing was written`;
      throw { code: 'INVALID', message, hint: 'correct it, or choose another format' };
    }
    const base64 = bytes.toBase64();
    const ttlMs = base.entry === null ? 1000 * Number(draft.ttl ?? 0) : 0;
    const version = await call('set', { ...request, base64, ttlMs });
    const entry = { ttlMs, lease: '', ...base.entry, base64, bytes: bytes.length, version };
    const saved = model.storedOf({ ...base, entry }, performance.now());
    const latest = drafts.get(link);
    const next = model.afterSave(latest?.isEdited ? latest : draft, draft, saved);
    keep(next, next.isEdited ? '' : 'Saved');
  };
  const remove = async (request: KeyChange): Promise<void> => {
    await call('delete', request);
    const deleted = model.storedOf({ ...stored, entry: null }, performance.now());
    keep(model.following(undefined, deleted), 'Deleted');
  };
  const submit = (event: Event): void => {
    event.preventDefault();
    if (isEdited || base.entry === null) void change(base, save);
  };
  // The field drops each CR, so the first line ends that are inserted decide the format.
  const insert = ({ data: text, currentTarget }: InputEvent): void => {
    const { value, selectionStart, selectionEnd } = currentTarget as HTMLTextAreaElement;
    if (field.format !== 'text' || !text?.includes('\r\n')) return;
    if ((value.slice(0, selectionStart) + value.slice(selectionEnd)).includes('\n')) return;
    keep({ ...draft, field: { ...field, format: 'crlf' }, isEdited: true });
  };
  const escape = name.match(KEY_ESCAPE)?.[0];
  const badges = [
    isEdited && <Badge level="warning">edited</Badge>,
    stored.entry === null && <Badge level="plain">does not exist</Badge>,
  ];
  return (
    <Card title={title} actions={badges}>
      <Refused refusal={refusal} />
      {escape && (
        <Note>
          <code>{escape}</code> is one byte of this key. For that text itself, type{' '}
          <code>\x5c{escape.slice(1)}</code>.
        </Note>
      )}
      <About details={stored} cluster={cluster} />
      <form ref={form} class="editor" onSubmit={submit}>
        <label class="inline">
          Format
          <select
            value={field.format}
            onChange={(event) =>
              keep(model.inFormat(draft, event.currentTarget.value as ValueFormat))
            }
          >
            {Object.entries(FORMATS).map(([format, text]) => (
              <option value={format}>{text}</option>
            ))}
          </select>
        </label>
        <textarea
          aria-label="Value"
          rows={Math.min(16, Math.max(5, field.text.slice(0, 2000).split('\n').length))}
          spellcheck={false}
          value={field.text}
          onBeforeInput={insert}
          onInput={({ currentTarget: { value: text } }) =>
            keep({ ...draft, field: { ...field, text }, isEdited: true })
          }
          onKeyDown={({ key, ctrlKey, metaKey }) =>
            key === 'Enter' && (ctrlKey || metaKey) && form.current!.requestSubmit()
          }
        />
        {base.entry === null && draft.ttl !== undefined && (
          <label class="inline">
            Time to live in seconds (0: {space.ttlMs > 0 ? duration(space.ttlMs) : 'no expiry'})
            <input
              type="number"
              min={0}
              required
              value={draft.ttl}
              onInput={(event) => keep({ ...draft, ttl: event.currentTarget.value })}
            />
          </label>
        )}
        <Refused refusal={action.refusal}>
          {action.refusal?.code === 'CONDITION_NOT_MET' ? '' : undefined}
        </Refused>
        {!action.isBusy && !model.isSame(base, stored) && (
          <Conflict
            stored={stored}
            onKeep={() => {
              keep(model.rebased(draft, stored));
              form.current!.querySelector('textarea')!.focus();
            }}
          />
        )}
        <div class="actions">
          <button
            class="primary"
            aria-disabled={!isEdited && !!base.entry}
            aria-busy={action.isBusy}
          >
            {base.entry === null ? 'Create' : 'Save'}
          </button>
          <Button
            isOff={!isEdited || action.isBusy}
            onClick={() => keep(model.following(undefined, stored))}
          >
            Discard
          </Button>
          <span class="muted grow" role="status">
            {status.text}
          </span>
          <Button
            class="danger"
            isOff={!stored.entry || action.isBusy}
            onClick={() => setToDelete(stored)}
          >
            Delete…
          </Button>
        </div>
      </form>
      {space.kind === 'causal' && (
        <Note>In a causal namespace the version check is not atomic: the latest write wins.</Note>
      )}
      {space.kind === 'ordered' && <History place={place} version={stored.entry?.version ?? 0} />}
      {toDelete !== null && (
        <Dialog title="Delete this key?" onClose={() => setToDelete(null)}>
          <p>{title}</p>
          <footer>
            <CloseButton>Cancel</CloseButton>
            <Button
              class="primary danger"
              onClick={(button) => {
                closeDialog(button);
                void change(toDelete, remove);
              }}
            >
              Delete
            </Button>
          </footer>
        </Dialog>
      )}
    </Card>
  );
}

function About({ details, cluster }: { details: KeyDetails; cluster: ClusterReport }) {
  const { entry, bucket, replicas } = details;
  const servers = replicas.map((address, at) => {
    const server = cluster.servers.findLast((one) => one.address === address);
    return (
      <span title={address}>
        {server === undefined ? address : <ServerName ordinal={server.ordinal} />}
        {at === 0 && <span class="muted"> primary</span>}
      </span>
    );
  });
  const facts: [string, ComponentChildren][] = [];
  if (entry !== null) facts.push(['Version', entry.version], ['Size', size(entry.bytes)]);
  if (entry?.ttlMs) facts.push(['Expires in', duration(entry.ttlMs)]);
  if (entry?.lease) facts.push(['Lease', entry.lease]);
  facts.push(['Bucket', bucket], ['Held by', <span class="holders">{servers}</span>]);
  return <Facts facts={facts} />;
}

function Conflict({ stored, onKeep }: { stored: model.Stored; onKeep: () => void }) {
  const kind = stored.entry ? 'changed' : stored.hasExpired ? 'expired' : 'deleted';
  const { text } = useMemo(() => valueText(model.bytesIn(stored)), [stored]);
  return (
    <div class="conflict" role="alert" data-conflict={kind}>
      <p>
        <strong>{CONFLICTS[kind]}</strong> Your text is not saved.
        {stored.entry && ' The value is now:'}
      </p>
      {stored.entry && <pre tabIndex={0}>{text}</pre>}
      <Button onClick={onKeep}>
        Keep my text, and allow {stored.entry ? 'saving over it' : 'creating the key again'}
      </Button>
    </div>
  );
}

/** The versions before `version`, or all if that is 0. */
function History({ place, version: newest }: { place: CallRequest<'key'>; version: number }) {
  const [starts, setStarts] = useState<readonly number[]>([]);
  const before = starts.at(-1) ?? newest;
  const { data, refusal } = usePolling<KeyHistory>(
    `${before} ${starts.length}`,
    Infinity,
    (signal) => call('history', { ...place, before }, signal),
  );
  const { versions = [], end = 'more' } = data ?? {};
  const next = data?.end === 'more' ? data.next : null;
  return (
    <section class="history" aria-label="History" data-end={data?.end}>
      <h3>History</h3>
      <Refused refusal={refusal} />
      <ol class="epochs">
        {versions.map(({ version, value }) => (
          <li key={version}>
            <span class="epoch">{version}</span>
            <span>
              <ValueExcerpt value={value} />
            </span>
          </li>
        ))}
      </ol>
      {data === undefined && refusal === null && <Note>Searching…</Note>}
      {end !== 'more' && <Note>{HISTORY_ENDS[end]}</Note>}
      {next !== null && next !== versions.at(-1)?.version && (
        <Note>Revisions before {next} have not been searched yet.</Note>
      )}
      <Pager names={['Newer', 'Older']} starts={starts} next={next} onTurn={setStarts} />
    </section>
  );
}
