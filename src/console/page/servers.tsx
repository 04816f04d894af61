import { Fragment } from 'preact';
import { useState } from 'preact/hooks';

import { count, plural, size } from '../../runtime/units.js';
import type { ClusterReport, ServerRow } from '../protocol.js';
import { call, useAction, useCall } from './api.js';
import { EpochList, useEpochs } from './epochs.js';
import { colorOf, compact } from './format.js';
import { MoveCard } from './move.js';
import { Badge, Card, Empty, type Level, Meter, Note, Refused, Swatch, Table } from './parts.js';
import { DrainDialog, PreviewDialog } from './preview.js';
import { isAnswering, Ring, isOut } from './ring.js';
import type { PageProps } from './route.js';

const COLUMNS = 'Server,Address,State,Buckets,Primary of#,Records#,Size#,Disk free#,Ops/s#,Action#';
/** Other states are faults. */
const LEVELS: Readonly<Record<string, Level>> = {
  up: 'good',
  slow: 'warning',
  draining: 'info',
  drained: 'plain',
  replaced: 'plain',
  retired: 'plain',
  removed: 'plain',
};

interface Choice {
  readonly chosen: number | null;
  readonly onChoose: (server: number | null) => void;
}

export function ServersPage({ cluster, reload }: PageProps) {
  const epochs = useEpochs(cluster);
  const [chosen, onChoose] = useState<number | null>(null);
  const [dialog, setDialog] = useState<ServerRow | 'preview' | null>(null);
  const onClose = (): void => {
    setDialog(null);
    reload();
  };
  const preview = (
    <button type="button" onClick={() => setDialog('preview')}>
      Preview a change
    </button>
  );
  return (
    <>
      <div class="aside-first">
        <Card title="Ring">
          <Ring cluster={cluster} chosen={chosen} onChoose={onChoose} />
          <Note>
            A slice is a bucket with its copies, the primary outermost. Marks outside the ring are
            copies being made. Missing copies are red.
          </Note>
        </Card>
        <MoveCard cluster={cluster} epochs={epochs} reload={reload} actions={preview} />
      </div>
      <ServerTable {...{ cluster, reload, chosen, onChoose }} onDrain={setDialog} />
      <Card title="Epochs" actions={<span class="muted">each change of the cluster, and why</span>}>
        <EpochList cluster={cluster} epochs={epochs} />
      </Card>
      {dialog === 'preview' && <PreviewDialog cluster={cluster} onClose={onClose} />}
      {dialog !== 'preview' && dialog !== null && (
        <DrainDialog cluster={cluster} server={dialog} onClose={onClose} />
      )}
    </>
  );
}

interface TableProps extends Choice {
  readonly cluster: ClusterReport;
  readonly reload: () => void;
  readonly onDrain: (server: ServerRow) => void;
}

function ServerTable({ cluster, reload, onDrain, ...choice }: TableProps) {
  const rates = useCall('load', { windowMs: 0 }, 2000).data?.servers ?? {};
  const [filter, setFilter] = useState('');
  const action = useAction();
  const most = Math.max(...cluster.servers.map(({ buckets }) => buckets));
  const shown = cluster.servers.filter(({ ordinal, id, address, zone, machine, state }) => {
    if (String(ordinal) === filter || id === filter) return true;
    return !/^\d{1,3}$/.test(filter) && `${address} ${zone} ${machine} ${state}`.includes(filter);
  });
  const act = (server: ServerRow) => {
    if (!server.drained) return onDrain(server);
    return action.run(() => call('drain', { id: server.id, undo: true }).then(reload));
  };
  const search = (
    <input
      type="search"
      aria-label="Filter the servers"
      placeholder="Number, address, zone or state"
      onInput={(event) => setFilter(event.currentTarget.value.trim())}
    />
  );
  return (
    <Card title="Servers" actions={cluster.servers.length > 8 || filter !== '' ? search : null}>
      <Refused refusal={action.refusal} />
      <Table name="Servers by zone" columns={COLUMNS.split(',')}>
        {zonesOf(shown).map(([zone, servers]) => (
          <Fragment key={zone}>
            {zone !== null && (
              <tr class="group">
                <th colSpan={10} scope="rowgroup">
                  {zone === '' ? 'No zone' : `Zone ${zone}`}{' '}
                  <span class="muted">{plural(servers.length, 'server')}</span>
                </th>
              </tr>
            )}
            {servers.map((server) => (
              <Row
                key={server.ordinal}
                {...{ server, most, ...choice }}
                rate={rates[server.ordinal]}
                onAct={() => act(server)}
              />
            ))}
          </Fragment>
        ))}
      </Table>
      {shown.length === 0 && <Empty>No servers.</Empty>}
    </Card>
  );
}

/** Groups servers by zone, with those first that have a fault. The zone is null if none has one. */
function zonesOf(servers: readonly ServerRow[]): (readonly [string | null, ServerRow[]])[] {
  const sorted = servers.toSorted((one, other) => rankOf(one) - rankOf(other));
  const zones = Array.from(new Set(servers.map(({ zone }) => zone))).toSorted();
  if (zones.join() === '') return [[null, sorted]];
  return zones
    .map((zone) => [zone, sorted.filter((server) => server.zone === zone)] as const)
    .toSorted(([, one], [, other]) => rankOf(one[0]!) - rankOf(other[0]!));
}

function rankOf({ state }: ServerRow): number {
  if (isOut(state)) return 2;
  return isAnswering(state) && state !== 'slow' ? 1 : 0;
}

interface RowProps extends Choice {
  readonly server: ServerRow;
  /** Buckets of the fullest server. */
  readonly most: number;
  readonly rate: number | undefined;
  readonly onAct: () => void;
}

function Row({ server, most, rate, chosen, onChoose, onAct }: RowProps) {
  const { ordinal, id, address, machine, state, drained, buckets, held, freeBytes } = server;
  const isChosen = chosen === ordinal;
  const action = drained ? 'Undo drain' : 'Drain…';
  return (
    <tr class={isChosen ? 'chosen' : ''}>
      <td>
        <button
          type="button"
          class="server-name quiet"
          title={`Show its buckets on the ring\nId ${id}\nMachine ${machine}\nkvs ${server.build}`}
          aria-pressed={isChosen}
          onClick={() => onChoose(isChosen ? null : ordinal)}
        >
          <Swatch color={colorOf(ordinal)} />
          Server {ordinal}
        </button>
      </td>
      <td>
        <code>{address}</code>
      </td>
      <td>
        <Badge level={LEVELS[state] ?? 'critical'}>{state}</Badge>
      </td>
      <td class="with-meter">
        <Meter share={buckets / most} color={colorOf(ordinal)} />
        {count(buckets)}
      </td>
      <td class="number">{count(server.primaries)}</td>
      <td class="number">{held === null ? '–' : count(held.records)}</td>
      <td class="number">{held === null ? '–' : size(held.bytes)}</td>
      <td class="number">{freeBytes === null ? '–' : size(freeBytes)}</td>
      <td class="number">{rate === undefined ? '–' : compact(rate)}</td>
      <td class="number">
        {!isOut(state) && (
          <button type="button" class="small" onClick={onAct}>
            {action}
            <span class="hidden"> server {ordinal}</span>
          </button>
        )}
      </td>
    </tr>
  );
}
