import { useEffect, useRef, useState } from 'preact/hooks';

import { plural, size } from '../../runtime/units.js';
import type { NamespaceRow } from '../protocol.js';
import { useCall } from './api.js';
import { shortened } from './format.js';
import { KeyEditor, Unsaved } from './key-editor.js';
import { LiveChanges } from './live-changes.js';
import { Badge, Button, Card, Empty, Meter, Note, Pager, Refused } from './parts.js';
import { linkTo, type PageProps } from './route.js';

/** From this part of a quota on, `status` warns. */
const NEARLY_FULL = 0.8;

export function KeysPage({ cluster, query }: PageProps) {
  const [name, prefix, key] = ['namespace', 'prefix', 'key'].map((one) => query.get(one) ?? '');
  const space = cluster.namespaces.find((one) => one.name === (name || 'default'));
  const [edits, setEdits] = useState(0);
  const details = useRef<HTMLDivElement>(null);
  useEffect(() => {
    // In a narrow window, the key opens below the list.
    if (key !== '' && details.current?.offsetLeft === details.current?.parentElement!.offsetLeft) {
      details.current?.scrollIntoView();
    }
  }, [key]);
  const place = { namespace: space?.name ?? '', prefix: prefix! };
  const subject = JSON.stringify(place);
  return (
    <div class="browser">
      <nav class="card namespaces" aria-label="Namespaces">
        <h2>Namespaces</h2>
        <div>
          {cluster.namespaces.map((one) => (
            <NamespaceLink key={one.name} space={one} isCurrent={one === space} />
          ))}
        </div>
      </nav>
      {space === undefined ? (
        <Empty>There is no namespace {name}.</Empty>
      ) : (
        <>
          <KeyList {...place} current={key!} edits={edits} />
          <div class="stack" ref={details}>
            <Unsaved namespace={space.name} current={key!} />
            {key !== '' && (
              <KeyEditor
                key={`${space.name} ${key}`}
                {...{ cluster, space }}
                name={key!}
                onChanged={() => setEdits(edits + 1)}
              />
            )}
            <LiveChanges key={subject} {...place} isCausal={space.kind === 'causal'} />
          </div>
        </>
      )}
    </div>
  );
}

function NamespaceLink({ space, isCurrent }: { space: NamespaceRow; isCurrent: boolean }) {
  const { records = 0, bytes = 0, maxBytes = 0 } = space.size ?? {};
  const share = bytes / maxBytes;
  const level = share >= 1 ? 'critical' : share >= NEARLY_FULL ? 'warning' : 'accent';
  return (
    <a href={linkTo('keys', { namespace: space.name })} aria-current={isCurrent || undefined}>
      <span>
        <strong>{space.name}</strong> <Badge level="plain">{space.kind}</Badge>
      </span>
      {space.size && (
        <span class="muted">
          {plural(records, 'record')}, <span class="amount">{size(bytes)}</span>{' '}
          {maxBytes > 0 && <span class="amount">of {size(maxBytes)}</span>}
        </span>
      )}
      {maxBytes > 0 && <Meter share={share} color={`var(--${level})`} />}
    </a>
  );
}

interface Folder {
  readonly namespace: string;
  readonly prefix: string;
}

interface ListProps extends Folder {
  /** The key that is open. */
  readonly current: string;
  /** Grows when the user has changed a key. */
  readonly edits: number;
}

function KeyList(props: ListProps) {
  const { namespace, prefix } = props;
  const field = useRef<HTMLInputElement>(null);
  const [searches, setSearches] = useState(0);
  const go = (event: Event, isKey: boolean): void => {
    event.preventDefault();
    const text = field.current!.value;
    if (isKey && text === '') field.current!.focus();
    if (!isKey && text === prefix) setSearches(searches + 1);
    const folder = text.slice(0, text.lastIndexOf('/') + 1);
    location.hash = linkTo('keys', {
      namespace,
      ...(isKey ? { prefix: folder, key: text } : { prefix: text }),
    });
  };
  // The field follows the place, but keeps what the user types while the page updates.
  const [typed, setTyped] = useState({ namespace, prefix, text: prefix });
  const text = typed.namespace === namespace && typed.prefix === prefix ? typed.text : prefix;
  return (
    <Card title="Keys">
      <form class="find" role="search" onSubmit={(event) => go(event, false)}>
        <input
          ref={field}
          value={text}
          onInput={(event) => setTyped({ namespace, prefix, text: event.currentTarget.value })}
          aria-label="Prefix or key"
          placeholder="Prefix or key"
          spellcheck={false}
          autoComplete="off"
        />
        <button>List</button>
        <button type="button" onClick={(event) => go(event, true)}>
          Open or create
        </button>
      </form>
      <Path namespace={namespace} prefix={prefix} />
      <Rows key={JSON.stringify([namespace, prefix, searches])} {...props} />
    </Card>
  );
}

/** Links to the folders above a prefix. */
function Path({ namespace, prefix }: Folder) {
  const parts = prefix.match(/[^/]*\/|[^/]+$/g) ?? [];
  return (
    <nav class="path" aria-label="Folders">
      <a href={linkTo('keys', { namespace })}>{namespace}</a>
      {parts.map((part, at) => (
        <a href={linkTo('keys', { namespace, prefix: parts.slice(0, at + 1).join('') })}>{part}</a>
      ))}
    </nav>
  );
}

function Rows({ namespace, prefix, current, edits }: ListProps) {
  const [starts, setStarts] = useState<readonly string[]>([]);
  const start = starts.at(-1) ?? '';
  const { data, refusal, reload } = useCall('keys', { namespace, prefix, start });
  useEffect(() => void (data && reload()), [edits]);
  const { rows = [], next = null } = data ?? {};
  const hidden = prefix.lastIndexOf('/') + 1;
  return (
    <>
      <Refused refusal={refusal} />
      {refusal?.code === 'NOT_ALLOWED' && <Note>Enter a prefix that you may read.</Note>}
      {data === undefined && refusal === null && <Empty>Loading…</Empty>}
      {data?.rows.length === 0 && <Empty>No keys{prefix && ' with this prefix'}.</Empty>}
      <ul class="keys scroll" onKeyDown={moveFocus}>
        {rows.map(({ key, isFolder }, at) => (
          <li key={key}>
            <a
              class={isFolder ? 'folder' : ''}
              href={linkTo('keys', {
                namespace,
                ...(isFolder ? { prefix: key } : { prefix, key }),
              })}
              aria-current={(!isFolder && key === current) || undefined}
              tabIndex={at === 0 ? 0 : -1}
            >
              {shortened((key.startsWith(prefix) && key.slice(hidden)) || key)}
            </a>
          </li>
        ))}
      </ul>
      <Pager names={['Previous', 'Next']} starts={starts} next={next} onTurn={setStarts}>
        <Button class="small" onClick={reload}>
          Refresh
        </Button>
      </Pager>
    </>
  );
}

/** The list is one stop for Tab, and the arrow keys move within it. */
function moveFocus(event: KeyboardEvent): void {
  const item = (event.target as Element).closest('li');
  const targets: Readonly<Record<string, Element | null | undefined>> = {
    ArrowDown: item?.nextElementSibling,
    ArrowUp: item?.previousElementSibling,
    Home: item?.parentElement?.firstElementChild,
    End: item?.parentElement?.lastElementChild,
  };
  const link = targets[event.key]?.querySelector('a');
  link?.focus();
  if (link) event.preventDefault();
}
