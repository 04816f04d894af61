// What a change would move, before it is made.
import { useState } from 'preact/hooks';

import { count, size } from '../../runtime/units.js';
import type { ClusterReport, PreviewReport, ServerRow } from '../protocol.js';
import { call, type Polled, useAction, useCall } from './api.js';
import { useColors } from './colors.js';
import { capitalized, duration, isOut, serversText } from './format.js';
import {
  Button,
  CloseButton,
  closeDialog,
  Dialog,
  Empty,
  Facts,
  Meter,
  Note,
  Refused,
  ServerName,
  Table,
} from './parts.js';

const MOST_ADDED = 100;

interface DialogProps {
  readonly cluster: ClusterReport;
  readonly onClose: () => void;
}

export function PreviewDialog({ cluster, onClose }: DialogProps) {
  const [added, setAdded] = useState(1);
  /** Why the typed number is not valid; '' if it is. */
  const [problem, setProblem] = useState('');
  const [without, setWithout] = useState<readonly string[]>([]);
  const preview = useCall('preview', { added, without });
  const holders = cluster.servers.filter(({ state, drained }) => !isOut(state) && !drained);
  const toggle = (id: string): void => {
    setWithout(without.includes(id) ? without.filter((one) => one !== id) : [...without, id]);
  };
  return (
    <Dialog title="Preview a change" onClose={onClose}>
      <div class="supposed">
        <label>
          Servers that join
          <input
            type="number"
            required
            min={0}
            max={MOST_ADDED}
            defaultValue="1"
            onInput={({ currentTarget: field }) => {
              setProblem(field.validationMessage);
              if (field.validity.valid) setAdded(Number(field.value));
            }}
          />
        </label>
        <fieldset>
          <legend>Servers that leave</legend>
          <div>
            {holders.map(({ ordinal, id, address }) => (
              <label key={id} title={address}>
                <input type="checkbox" checked={without.includes(id)} onChange={() => toggle(id)} />
                <span class="hidden">Server </span>
                {ordinal}
              </label>
            ))}
          </div>
        </fieldset>
      </div>
      {problem === '' ? (
        <Outcome cluster={cluster} preview={preview} />
      ) : (
        <Refused refusal={{ code: 'INVALID', message: problem, hint: '' }} />
      )}
      <footer>
        <Note>A preview changes nothing.</Note>
        <CloseButton>Close</CloseButton>
      </footer>
    </Dialog>
  );
}

export function DrainDialog({ cluster, server, onClose }: DialogProps & { server: ServerRow }) {
  const { id, ordinal, address } = server;
  const preview = useCall('preview', { added: 0, without: [id] });
  const action = useAction();
  const drain = (button: Element) =>
    action.run(() => call('drain', { id, undo: false }).then(() => closeDialog(button)));
  return (
    <Dialog title={`Drain server ${ordinal}`} onClose={onClose}>
      <p>
        <code>{address}</code> gives up its copies. It keeps serving until that has finished, and
        can then be stopped.
      </p>
      <Outcome cluster={cluster} preview={preview} />
      <Refused refusal={action.refusal} />
      <footer>
        <CloseButton>Cancel</CloseButton>
        <Button class="primary" isOff={preview.data === undefined || action.isBusy} onClick={drain}>
          Drain server {ordinal}
        </Button>
      </footer>
    </Dialog>
  );
}

function Outcome({ cluster, preview }: { cluster: ClusterReport; preview: Polled<PreviewReport> }) {
  const { data, refusal } = preview;
  const colorOf = useColors();
  if (data === undefined) return refusal ? <Refused refusal={refusal} /> : <Empty>Planning…</Empty>;
  const { replicas, replicasLeast, records, bytes, seconds, loads, moves } = data;
  const most = Math.max(...loads.map((load) => Math.max(load.replicasBefore, load.replicasAfter)));
  const rows = loads
    .map((load) => ({ ...load, gets: moves.filter(({ to }) => to === load.server) }))
    .filter((row) => row.gets.length > 0 || row.replicasBefore !== row.replicasAfter)
    .toSorted((one, other) => rankOf(other) - rankOf(one));
  const [before, after] = [data.evennessBefore, data.evennessAfter].map(
    (ratio) => `+${Math.round(100 * (ratio - 1))} %`,
  );
  const lost = loads.reduce((sum, load) => sum + load.replicasBefore - load.replicasAfter, 0);
  // A server has at most one copy of a bucket.
  const holders = loads.filter(({ replicasAfter }) => replicasAfter > 0).length;
  const short = cluster.namespaces.filter((space) => space.replicas > holders);
  return (
    <div class="outcome" aria-live="polite">
      <Facts
        facts={[
          ['Bucket copies to move', count(replicas)],
          ['Minimum needed', count(replicasLeast)],
          ['Records', count(records)],
          ['Size', size(bytes)],
          ...(seconds > 0 ? [['Time', duration(1000 * Math.ceil(seconds))] as const] : []),
          ['Fullest server above average', `${before} → ${after}`],
        ]}
      />
      {data.shortage !== '' && <p class="waits">{data.shortage}.</p>}
      {Array.from(
        Map.groupBy(short, (space) => space.replicas),
        ([wanted, spaces]) => (
          <p class="waits" data-copies={`${holders}/${wanted}`}>
            Too few servers: each bucket
            {spaces.length < cluster.namespaces.length &&
              ` of ${spaces.map(({ name }) => name).join(', ')}`}{' '}
            will have {data.shortage && 'at most '}
            {holders} of {wanted} copies.
          </p>
        ),
      )}
      {lost > 0 && short.length === 0 && (
        <p class="waits">Afterwards there are {count(lost)} fewer bucket copies.</p>
      )}
      {rows.length === 0 ? (
        <Empty>Nothing would move.</Empty>
      ) : (
        <Table
          name="Servers that change"
          columns={['Server!', 'Buckets', 'Receives#', 'From']}
          most={6}
        >
          {rows.map(({ server, replicasBefore, replicasAfter, gets }) => (
            <tr key={server}>
              <td>
                <ServerName
                  ordinal={server}
                  isNew={!cluster.servers.some(({ ordinal }) => ordinal === server)}
                />
              </td>
              <td class="with-meter">
                <Meter share={replicasAfter / most} color={colorOf(server)} />
                {count(replicasBefore)} → {count(replicasAfter)}
              </td>
              <td class="number">
                {gets.length === 0 ? '–' : size(gets.reduce((sum, move) => sum + move.bytes, 0))}
              </td>
              <td>
                {gets.length === 0 ? '–' : capitalized(serversText(gets.map(({ from }) => from)))}
              </td>
            </tr>
          ))}
        </Table>
      )}
    </div>
  );
}

/** Servers that join or leave come first, and then those that change by the largest share. */
function rankOf({ replicasBefore, replicasAfter }: PreviewReport['loads'][number]): number {
  return Math.abs(replicasAfter - replicasBefore) / Math.max(1, replicasBefore, replicasAfter);
}
