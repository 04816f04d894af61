import type { ComponentChildren } from 'preact';

import { count, plural, size } from '../../runtime/units.js';
import type { ClusterReport, EpochRow, MoveReport } from '../protocol.js';
import { call, useAction } from './api.js';
import { useColors } from './colors.js';
import { causesOf } from './epochs.js';
import type { ClusterEvent } from './events.js';
import { capitalized, clockTime, duration, isAnswering, isOut, serversText } from './format.js';
import { Badge, Card, Commands, Facts, Meter, Note, Refused, ServerName, Table } from './parts.js';

const PHASES: Readonly<Record<string, string>> = {
  waiting: 'Planning',
  blocked: 'Waiting',
  counting: 'Counting',
  moving: 'Moving',
  dropping: 'Deleting old copies',
};

export function isMoving({ move }: ClusterReport): boolean {
  return move !== null && move.phase !== 'idle';
}

interface MoveProps {
  readonly cluster: ClusterReport;
  readonly epochs: readonly EpochRow[];
  readonly reload: () => void;
  /** Leaves out the tables. */
  readonly isBrief?: boolean;
  readonly actions?: ComponentChildren;
}

/** The running view change, or else the last one: why, how far, and how long. */
export function MoveCard({ cluster, epochs, reload, isBrief = false, actions }: MoveProps) {
  const { move } = cluster;
  const action = useAction();
  if (move === null) {
    return (
      <Card title="Data movement">
        <Note>Unknown while the view leader does not answer.</Note>
      </Card>
    );
  }
  const { paused, phase, cancelled, waitsFor, number } = move;
  const runs = isMoving(cluster);
  const toggle = () => void action.run(() => call('pause', { paused: !paused }).then(reload));
  const waits = phase === 'blocked' || (phase === 'moving' && waitsFor !== '');
  const moving = runs && cancelled ? 'Moving back' : (PHASES[phase] ?? 'Idle');
  const isChecking = phase === 'dropping' && move.recordsToCheck > 0;
  const state = isChecking ? 'Checking copies' : paused ? 'Paused' : waits ? 'Waiting' : moving;
  // While joins are gathered, the counts are still those of the former change.
  const hasCounts = number > 0 && phase !== 'waiting';
  const causes = cluster.isPartial ? [] : causesOf(number, epochs);
  const hasWork = phase !== 'blocked' && move.replicasPlanned + move.recordsPlanned > 0;
  return (
    <Card
      title={
        <>
          Data movement{' '}
          <Badge level={paused || waits ? 'warning' : runs ? 'info' : 'plain'}>{state}</Badge>
        </>
      }
      actions={
        <>
          {actions}
          <button type="button" aria-busy={action.isBusy} onClick={toggle}>
            {paused ? 'Resume' : 'Pause'}
          </button>
        </>
      }
    >
      <Refused refusal={action.refusal} />
      {!runs && <Note>All data is placed as planned.</Note>}
      {hasCounts && <Why cluster={cluster} causes={causes} isHeld={paused || waits} />}
      {isChecking && <Check move={move} />}
      {hasCounts && runs && hasWork && !isChecking && <Progress move={move} />}
      {hasCounts && !runs && !cluster.isPartial && <Result move={move} />}
      {runs && waitsFor !== '' && !isChecking && (
        <p class="waits">
          <strong>The move is waiting.</strong> <Commands text={capitalized(waitsFor)} />
        </p>
      )}
      {!isBrief && <Receivers cluster={cluster} />}
      {!isBrief && <Balance cluster={cluster} />}
    </Card>
  );
}

function Why(props: { cluster: ClusterReport; causes: readonly ClusterEvent[]; isHeld: boolean }) {
  const { cluster, causes, isHeld } = props;
  const present = !isHeld && cluster.move!.waitsFor === '' ? 'Data moves' : 'Data has to move';
  const subject = isMoving(cluster) ? present : 'Data last moved';
  const last = causes.at(-1)?.reasons.at(-1)!.epoch;
  if (last === undefined)
    return <p class="why">{`${subject} since epoch ${cluster.move!.number}`}</p>;
  return (
    <p class="why">
      {subject} because <strong>{causes.map(({ text }) => text).join(', then ')}</strong>{' '}
      <span class="muted">
        epoch {last.epoch}, {clockTime(last.atMs)}
      </span>
    </p>
  );
}

function Progress({ move }: { move: MoveReport }) {
  const { replicasMoved, replicasPlanned, bytesMoved, bytesPlanned, secondsLeft, rateBytes } = move;
  const share = bytesPlanned > 0 ? bytesMoved / bytesPlanned : replicasMoved / replicasPlanned;
  const percent = Math.floor(100 * Math.min(1, share || 0));
  // The totals are 0 until the senders have counted, and for a user that may not see them.
  const amounts = [
    ['Records', `${count(move.recordsMoved)} of ${count(move.recordsPlanned)}`],
    ['Size', `${size(bytesMoved)} of ${size(bytesPlanned)}`],
  ] as const;
  return (
    <>
      <div class="progress" role="progressbar" aria-label="Moved data" aria-valuenow={percent}>
        <Meter share={share} />
        <strong>{percent} % sent</strong>
      </div>
      <Facts
        facts={[
          ['Copies finished', `${count(replicasMoved)} of ${count(replicasPlanned)}`],
          ...(move.recordsPlanned > 0 ? amounts : []),
          ['Time left', secondsLeft < 0 ? 'unknown' : duration(1000 * Math.ceil(secondsLeft))],
          ...(rateBytes > 0 ? [['Limit per server', `${size(rateBytes)}/s`] as const] : []),
        ]}
      />
    </>
  );
}

function Check({ move: { recordsChecked, recordsToCheck } }: { move: MoveReport }) {
  const share = recordsChecked / recordsToCheck;
  const percent = Math.floor(100 * share);
  return (
    <>
      <div class="progress" role="progressbar" aria-label="Checked data" aria-valuenow={percent}>
        <Meter share={share} />
        <strong>{percent} % checked</strong>
      </div>
      <Note>
        Old copies are deleted after the remaining copies have been verified. The slowest server has
        read {count(recordsChecked)} of {plural(recordsToCheck, 'record')}.
      </Note>
    </>
  );
}

function Result({ move }: { move: MoveReport }) {
  return (
    <Facts
      facts={[
        ['Bucket copies moved', count(move.replicasMoved)],
        ['Minimum needed', count(move.replicasLeast)],
        ['Records', count(move.recordsMoved)],
        ['Size', size(move.bytesMoved)],
        ['Duration', duration(move.elapsedMs)],
      ]}
    />
  );
}

/** The running servers that lack buckets, with the primaries that send these. */
function Receivers({ cluster: { logs, servers } }: { cluster: ClusterReport }) {
  const colorOf = useColors();
  const rows = servers.flatMap((server) => {
    const { ordinal } = server;
    const due = logs.filter(
      (log) => log.target.includes(ordinal) && !log.replicas.includes(ordinal),
    );
    if (due.length === 0 || !isAnswering(server.state)) return [];
    const senders = Array.from(new Set(due.map(({ replicas }) => replicas[0]!)));
    const buckets = due.reduce((sum, log) => sum + log.buckets.length, 0);
    return [{ ...server, senders, buckets }];
  });
  if (rows.length === 0) return null;
  return (
    <Table
      name="Servers that receive data"
      columns={['To', 'From', 'Buckets left#', 'Records']}
      most={4}
    >
      {rows.map(({ ordinal, senders, buckets, recordsGot, recordsToGet }) => (
        <tr key={ordinal}>
          <td>
            <ServerName ordinal={ordinal} />
          </td>
          <td>{capitalized(serversText(senders))}</td>
          <td class="number">{count(buckets)}</td>
          <td class="with-meter">
            <Meter share={recordsGot / recordsToGet} color={colorOf(ordinal)} />
            {recordsToGet === 0 ? '–' : `${count(recordsGot)} of ${count(recordsToGet)}`}
          </td>
        </tr>
      ))}
    </Table>
  );
}

/** The copies of buckets in each zone, as one bar with a part for each server. */
function Balance({ cluster: { servers } }: { cluster: ClusterReport }) {
  const colorOf = useColors();
  const holders = servers.filter(({ state, buckets }) => buckets > 0 || !isOut(state));
  const zones = Array.from(new Set(holders.map(({ zone }) => zone)), (zone) => {
    const own = holders.filter((server) => server.zone === zone);
    return { zone, own, copies: own.reduce((sum, { buckets }) => sum + buckets, 0) };
  }).toSorted((one, other) => one.zone.localeCompare(other.zone));
  const most = Math.max(...zones.map(({ copies }) => copies));
  if (most <= 0) return null;
  return (
    <Table name="Copies by zone" columns={['Zone', 'Bucket copies by server!', 'Total#']} most={4}>
      {zones.map(({ zone, own, copies }) => (
        <tr key={zone}>
          <td>{zone || 'none'}</td>
          <td class="wide">
            <span class="shares" style={{ width: `${(100 * copies) / most}%` }}>
              {own
                .filter(({ buckets }) => buckets > 0)
                .map(({ ordinal, buckets }) => (
                  <span
                    title={`Server ${ordinal}: ${plural(buckets, 'bucket')}`}
                    style={{ flexGrow: buckets, background: colorOf(ordinal) }}
                  />
                ))}
            </span>
          </td>
          <td class="number">{count(copies)}</td>
        </tr>
      ))}
    </Table>
  );
}
