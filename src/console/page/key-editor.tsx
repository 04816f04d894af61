import type { ComponentChildren } from 'preact';
import { useState } from 'preact/hooks';

import { size } from '../../runtime/units.js';
import type { ClusterReport, KeyDetails, NamespaceRow, ValueText } from '../protocol.js';
import { call, useAction, useCall } from './api.js';
import { duration } from './format.js';
import {
  Badge,
  Card,
  CloseButton,
  closeDialog,
  Dialog,
  Empty,
  Facts,
  Note,
  Refused,
  ServerName,
  ValueExcerpt,
} from './parts.js';

const NO_VALUE: ValueText = { format: 'text', data: '' };
const HISTORY_ENDS = {
  created: 'The key did not exist before that.',
  compacted: 'Older versions have been compacted.',
} as const;

interface EditorProps {
  readonly cluster: ClusterReport;
  readonly space: NamespaceRow;
  /** The key. */
  readonly name: string;
  readonly onChanged: () => void;
}

/** A text that is not saved, and the state of the key that the user has seen. */
interface Draft {
  readonly value: ValueText;
  readonly base: KeyDetails;
}

/** Shows a key as it changes. From the first edit on, the version that the user saw is fixed. */
export function KeyEditor({ cluster, space, name, onChanged }: EditorProps) {
  const place = { namespace: space.name, key: name };
  const { data: details, refusal, reload } = useCall('key', place, 2000);
  const [draft, setDraft] = useState<Draft | null>(null);
  /** The state that a shown dialog would delete. */
  const [toDelete, setToDelete] = useState<KeyDetails | null>(null);
  const [done, setDone] = useState('');
  const action = useAction();
  const title = <code class="data">{name}</code>;
  if (details === undefined) {
    return (
      <Card title={title}>{refusal ? <Refused refusal={refusal} /> : <Empty>Loading…</Empty>}</Card>
    );
  }
  const { entry } = details;
  const { value, base } = draft ?? { value: entry?.value ?? NO_VALUE, base: details };
  const edit = (next: Draft | null, note = ''): void => {
    setDraft(next);
    setDone(note);
    action.reset();
  };
  const change = (seen: KeyDetails, wanted: ValueText | null) =>
    action.run(async () => {
      const request = { ...place, scope: seen.scope, version: seen.entry?.version ?? 0 };
      const changing = wanted
        ? call('set', { ...request, value: wanted })
        : call('delete', request);
      await changing.finally(reload);
      edit(null, wanted === null ? 'Deleted' : 'Saved');
      onChanged();
    });
  const save = (event: Event): void => {
    event.preventDefault();
    if (draft !== null || entry === null) void change(base, value);
  };
  const isOutdated = draft !== null && !action.isBusy && base.entry?.version !== entry?.version;
  return (
    <Card title={title} actions={entry === null && <Badge level="plain">does not exist</Badge>}>
      <Refused refusal={refusal} />
      <About details={details} cluster={cluster} />
      <form class="editor" onSubmit={save}>
        <textarea
          aria-label="Value"
          rows={Math.min(16, Math.max(5, value.data.slice(0, 2000).split('\n').length))}
          spellcheck={false}
          value={value.data}
          readOnly={action.isBusy}
          onInput={(event) => edit({ base, value: { ...value, data: event.currentTarget.value } })}
          onKeyDown={(event) =>
            event.key === 'Enter' && (event.ctrlKey || event.metaKey) && save(event)
          }
        />
        {value.format === 'base64' && <Note>The value is not plain text, so it is in base64.</Note>}
        <Refused refusal={action.refusal}>
          {action.refusal?.code === 'CONDITION_NOT_MET' ? '' : undefined}
        </Refused>
        {isOutdated && <Conflict entry={entry} onKeep={() => edit({ value, base: details })} />}
        <div class="actions">
          <button class="primary" aria-disabled={!draft && !!entry} aria-busy={action.isBusy}>
            {base.entry === null ? 'Create' : 'Save'}
          </button>
          <button type="button" aria-disabled={draft === null} onClick={() => edit(null)}>
            Discard
          </button>
          <span class="muted grow" role="status">
            {done}
          </span>
          {entry !== null && (
            <button type="button" class="danger" onClick={() => setToDelete(details)}>
              Delete…
            </button>
          )}
        </div>
      </form>
      {space.kind === 'causal' && (
        <Note>In a causal namespace the version check is not atomic: the latest write wins.</Note>
      )}
      {space.kind === 'ordered' && entry !== null && (
        <History key={entry.version} namespace={space.name} name={name} version={entry.version} />
      )}
      {toDelete !== null && (
        <Dialog title="Delete this key?" onClose={() => setToDelete(null)}>
          <p>{title}</p>
          <footer>
            <CloseButton>Cancel</CloseButton>
            <button
              type="button"
              class="primary danger"
              onClick={(event) => {
                closeDialog(event.currentTarget);
                void change(toDelete, null);
              }}
            >
              Delete
            </button>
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

function Conflict({ entry, onKeep }: { entry: KeyDetails['entry']; onKeep: () => void }) {
  return (
    <div class="conflict" role="alert">
      <p>
        <strong>Another client has {entry ? 'changed' : 'deleted'} this key.</strong> Your text is
        not saved{entry && '. Its value is now:'}
      </p>
      {entry !== null && <pre tabIndex={0}>{entry.value.data}</pre>}
      <button type="button" onClick={onKeep}>
        Keep my text, and allow saving over it
      </button>
    </div>
  );
}

function History(props: { namespace: string; name: string; version: number }) {
  const { namespace, name: key } = props;
  const [before, setBefore] = useState(props.version);
  const { data, refusal } = useCall('history', { namespace, key, before });
  const { versions = [], end = 'more' } = data ?? {};
  return (
    <section class="history" aria-label="History">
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
      {end !== 'more' && <Note>{HISTORY_ENDS[end]}</Note>}
      <div class="actions">
        {before !== props.version && (
          <button type="button" class="small" onClick={() => setBefore(props.version)}>
            Newest
          </button>
        )}
        {end === 'more' && versions.length > 0 && (
          <button type="button" class="small" onClick={() => setBefore(versions.at(-1)!.version)}>
            Older
          </button>
        )}
      </div>
    </section>
  );
}
