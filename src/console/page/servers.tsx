import { useState } from 'preact/hooks';

import { count, plural, size } from '../../runtime/units.js';
import type { ClusterReport, ServerRow } from '../protocol.js';
import { call, useAction, useCall } from './api.js';
import { useColors } from './colors.js';
import { EventList, useEpochs } from './epochs.js';
import { compact, isAnswering, isOut } from './format.js';
import { MoveCard } from './move.js';
import {
  Badge,
  Card,
  Empty,
  GroupRow,
  type Level,
  Meter,
  Refused,
  Swatch,
  Table,
} from './parts.js';
import { DrainDialog, PreviewDialog } from './preview.js';
import { Ring } from './ring.js';
import type { PageProps } from './route.js';

const COLUMNS =
  'Server!,Address!,State!,Buckets,Primary of#,Records#,Size#,Disk free#,Ops/s#,Action#!'.split(
    ',',
  );
const SHOWN_SERVERS = 16;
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
  const { epochs, events } = useEpochs(cluster);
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
        </Card>
        <MoveCard cluster={cluster} epochs={epochs} reload={reload} actions={preview} />
      </div>
      <ServerTable {...{ cluster, reload, chosen, onChoose }} onDrain={setDialog} />
      <Card title="Epochs">
        <EventList cluster={cluster} events={events} isWhole />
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
      <Table name="Servers by zone" columns={COLUMNS} most={SHOWN_SERVERS}>
        {groupsOf(shown).map(([title, servers]) => [
          title !== '' && (
            <GroupRow key={title} columns={COLUMNS.length}>
              {title} <span class="muted">{plural(servers.length, 'server')}</span>
            </GroupRow>
          ),
          servers.map((server) => (
            <Row
              key={server.ordinal}
              {...{ server, most, ...choice }}
              rate={rates[server.ordinal]}
              onAct={() => void act(server)}
            />
          )),
        ])}
      </Table>
      {shown.length === 0 && <Empty>No servers.</Empty>}
    </Card>
  );
}

/** Groups servers by zone and state, faults first. The title is '' if there are no zones. */
function groupsOf(servers: readonly ServerRow[]): (readonly [string, ServerRow[]])[] {
  const hasZones = servers.some(({ zone }) => zone !== '');
  const groups = new Map<string, ServerRow[]>();
  const sorted = servers.toSorted((one, other) => {
    return rankOf(one) - rankOf(other) || one.zone.localeCompare(other.zone);
  });
  for (const server of sorted) {
    const zone = server.zone === '' ? 'No zone' : `Zone ${server.zone}`;
    const title = hasZones ? zone + RANKS[rankOf(server)] : '';
    groups.set(title, [...(groups.get(title) ?? []), server]);
  }
  return Array.from(groups);
}

/** What the title of a group adds for each result of `rankOf`. */
const RANKS = [', unhealthy', ', draining or drained', '', ', out of service'];

function rankOf({ state, drained }: ServerRow): number {
  if (isOut(state)) return 3;
  if (!isAnswering(state) || state === 'slow') return 0;
  return drained ? 1 : 2;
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
  const color = useColors()(ordinal);
  const isChosen = chosen === ordinal;
  const action = drained ? 'Undo drain' : 'Drain…';
  return (
    <tr class={isChosen ? 'chosen' : ''}>
      <td>
        <button
          type="button"
          class="server-name quiet"
          title={`Highlight it on the ring\nID ${id}\nMachine ${machine}\nkvs ${server.build}`}
          aria-pressed={isChosen}
          onClick={() => onChoose(isChosen ? null : ordinal)}
        >
          <Swatch color={color} />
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
        <Meter share={buckets / most} color={color} />
        {count(buckets)}
      </td>
      <td class="number">{count(server.primaries)}</td>
      <td class="number">{held === null ? '–' : count(held.records)}</td>
      <td class="number">{held === null ? '–' : size(held.bytes)}</td>
      <td class="number">{freeBytes === null ? '–' : size(freeBytes)}</td>
      <td class="number">{rate === undefined ? '–' : compact(rate)}</td>
      <td class="number">
        {!isOut(state) && (
          <button
            type="button"
            class="small"
            aria-label={`${action} server ${ordinal}`}
            onClick={onAct}
          >
            {action}
          </button>
        )}
      </td>
    </tr>
  );
}
