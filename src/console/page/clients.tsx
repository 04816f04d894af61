import type { ComponentChildren } from 'preact';

import { count } from '../../runtime/units.js';
import type { ClientsReport } from '../protocol.js';
import { type Polled, useCall } from './api.js';
import { duration, serversText } from './format.js';
import {
  Badge,
  Card,
  Empty,
  Meter,
  Note,
  Refused,
  ServerName,
  Table,
  ValueExcerpt,
} from './parts.js';
import { linkTo, type PageProps } from './route.js';

const EVERY_MS = 2000;
const SHOWN_WAITERS = 10;
/** A watch that is further behind is marked. */
const LAG_MS = 1000;

export function ClientsPage({ cluster, query }: PageProps) {
  const ordered = cluster.namespaces.filter(({ kind }) => kind === 'ordered');
  const names = ordered.map(({ name }) => name);
  const namespace = [query.get('namespace'), 'locks', ...names].find((one) => names.includes(one!));
  const clients = useCall('clients', {}, EVERY_MS);
  const hasUsers = cluster.user !== '';
  return (
    <>
      {typeof namespace === 'string' ? (
        <>
          <label class="inline">
            Locks and leases in namespace
            <select value={namespace} onChange={(event) => choose(event.currentTarget.value)}>
              {names.map((name) => (
                <option key={name}>{name}</option>
              ))}
            </select>
          </label>
          <div class="halves">
            <Locks namespace={namespace} />
            <Leases namespace={namespace} />
          </div>
        </>
      ) : (
        <Card title="Locks and leases">
          <Empty>
            Locks and leases are kept in ordered namespaces, and{' '}
            {cluster.isPartial ? 'this user has access to none' : 'this cluster has none'}.
          </Empty>
        </Card>
      )}
      <Watches clients={clients} hasUsers={hasUsers} />
      <SlowOperations clients={clients} hasUsers={hasUsers} />
    </>
  );
}

function choose(namespace: string): void {
  location.hash = linkTo('clients', { namespace });
}

interface ListingProps {
  readonly title: string;
  readonly polled: Polled<unknown>;
  readonly columns: string[];
  readonly rows: ComponentChildren[] | undefined;
  readonly empty: string;
  readonly note: string | false | undefined;
}

function Listing({ title, polled, columns, rows = [], empty, note }: ListingProps) {
  const { data, refusal } = polled;
  const isDenied = refusal?.code === 'NOT_ALLOWED';
  return (
    <Card title={title}>
      {isDenied ? <Empty>Not shown: {refusal.message}.</Empty> : <Refused refusal={refusal} />}
      {rows.length > 0 ? (
        <Table name={title} columns={columns}>
          {rows}
        </Table>
      ) : (
        refusal === null && <Empty>{data === undefined ? 'Loading…' : empty}</Empty>
      )}
      {note && <Note>{note}</Note>}
    </Card>
  );
}

function Locks({ namespace }: { namespace: string }) {
  const polled = useCall('locks', { namespace }, EVERY_MS);
  const rows = polled.data?.locks.map(({ name, queue: [holder, ...waiters] }) => (
    <tr key={name}>
      <td class="text">
        <code class="data">{name}</code>
      </td>
      <td class="text" title={`Lease ${holder!.lease}`}>
        <ValueExcerpt value={holder!.value} />
      </td>
      <td class="number">{holder!.token}</td>
      <td class="text">
        {waiters.length === 0 && <span class="muted">none</span>}
        <ol class="queue">
          {waiters.slice(0, SHOWN_WAITERS).map(({ value, token }) => (
            <li key={token}>
              <ValueExcerpt value={value} />
            </li>
          ))}
        </ol>
        {waiters.length > SHOWN_WAITERS && `and ${waiters.length - SHOWN_WAITERS} more`}
      </td>
    </tr>
  ));
  return (
    <Listing
      {...{ polled, rows }}
      title="Locks"
      columns={['Name', 'Holder', 'Token#', 'Queue']}
      empty={polled.data?.hasMore ? 'The first queue is too long to show.' : 'No lock is held.'}
      note={polled.data?.hasMore && 'There are more locks; kvs-client lock list shows all.'}
    />
  );
}

function Leases({ namespace }: { namespace: string }) {
  const polled = useCall('leases', { namespace }, EVERY_MS);
  const rows = polled.data?.leases.map(({ id, ttlMs, remainingMs, keys }) => (
    <tr key={id}>
      <td>
        <code>{id}</code>
      </td>
      <td class="with-meter">
        <Meter share={remainingMs / ttlMs} />
        {duration(remainingMs)} of {duration(ttlMs)}
      </td>
      <td class="number">{count(keys)}</td>
    </tr>
  ));
  return (
    <Listing
      {...{ polled, rows }}
      title="Leases"
      columns={['ID', 'Time left', 'Keys#']}
      empty="No leases."
      note={polled.data?.hasMore && 'There are more leases; kvs-client lease list shows all.'}
    />
  );
}

interface ClientsProps {
  readonly clients: Polled<ClientsReport>;
  readonly hasUsers: boolean;
}

function Watches({ clients, hasUsers }: ClientsProps) {
  const rows = clients.data?.watches.map(({ user, namespace, range, lagMs }) => (
    <tr>
      <td>{namespace}</td>
      <td class="text">
        <code class="data">{range}</code>
      </td>
      {hasUsers && <td>{user}</td>}
      <td class="number">
        {lagMs < LAG_MS ? duration(lagMs) : <Badge level="warning">{duration(lagMs)}</Badge>}
      </td>
    </tr>
  ));
  return (
    <Listing
      title="Watches"
      polled={clients}
      rows={rows}
      columns={['Namespace', 'Keys', ...(hasUsers ? ['User'] : []), 'Lag#']}
      empty="No watch is open."
      note={clients.data?.hasMoreWatches && 'There are more watches; these have the largest lag.'}
    />
  );
}

function SlowOperations({ clients, hasUsers }: ClientsProps) {
  const { slow, silent = [] } = clients.data ?? {};
  const rows = slow?.map((one) => (
    <tr>
      <td class="number">
        <strong>{duration(one.durationMs)}</strong>
      </td>
      <td>
        {one.operation} {one.code !== 'OK' && <Badge level="warning">{one.code}</Badge>}
      </td>
      <td>{one.namespace}</td>
      <td class="text">{one.key === '' ? '–' : <code class="data">{one.key}</code>}</td>
      {hasUsers && <td>{one.user}</td>}
      <td class="text">
        <span>{one.step}</span>
      </td>
      <td>
        <ServerName ordinal={one.server} />
      </td>
      <td class="number muted">{duration(Math.max(1000, one.ageMs))} ago</td>
    </tr>
  ));
  const user = hasUsers ? ['User'] : [];
  return (
    <Listing
      title="Slowest recent operations"
      polled={clients}
      rows={rows}
      columns={[
        'Duration#!',
        'Operation!',
        'Namespace',
        'Key',
        ...user,
        'Slow step',
        'Server!',
        'When#!',
      ]}
      empty="No slow operations in the last minutes."
      note={silent.length > 0 && `The list omits ${serversText(silent)}, which did not answer.`}
    />
  );
}
