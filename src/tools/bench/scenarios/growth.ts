import { count, size } from '../../../cli/output.js';
import { machineHere } from '../compare/machine.js';
import { spreadText, threeDigits } from '../compare/page.js';
import { spread } from '../compare/results.js';
import { measureJoins } from '../growth/joins.js';
import { keepRows, type Row } from '../growth/kept-rows.js';
import { measurePeers } from '../growth/peers.js';
import { measureRecords } from '../growth/records.js';
import { measureServers } from '../growth/servers.js';
import { chosenFrom, type Part, tableOf } from '../growth/table.js';
import { withClusters } from '../../harness/temporary-clusters.js';
import { measurePlacement } from './scale.js';

const SERVERS = 1000;
const PLACEMENTS = 5;

/** The parts of the table, in its order. */
const PARTS: Readonly<Record<string, Part>> = {
  servers: measureServers,
  records: measureRecords,
  etcd: measurePeers,
  join: measureJoins,
  placement: ({ add }) => Promise.resolve(add(placementRow())),
};

export const PART_NAMES = Object.keys(PARTS);

/** Parses a list such as `join,servers`. Returns the names in the order of the table. */
export function partsOf(list: string): string[] {
  return chosenFrom(PART_NAMES, list);
}

/**
 * Measures what more servers, more records and a join cost. Prints one table. `report` receives
 * each row when it is measured. The other parts continue if one fails. Returns true if none did.
 * `docs`: directory of the documentation, which keeps the rows, too; null: none.
 */
export async function measureGrowth(
  parts: readonly string[],
  seconds: number,
  say: (line: string) => void,
  report: (line: string) => void,
  docs: string | null,
): Promise<boolean> {
  const rows: Row[] = [];
  const add = (row: Row): void => {
    rows.push(row);
    report(`${row.what}: ${row.result} (${row.figures})`);
  };
  const { processor, cores, load } = await machineHere();
  let isWhole = true;
  for (const name of parts) {
    try {
      await withClusters((create, directory) => {
        return PARTS[name]!({ create, directory, seconds, add });
      });
    } catch (error) {
      isWhole = false;
      report(`${name} failed: ${(error as Error).message}`);
    }
  }
  const date = new Date().toISOString().slice(0, 10);
  if (docs !== null) keepRows(docs, rows, { date, processor });
  say(tableOf(rows));
  say('');
  say(`${processor}, ${cores} cores. Processes that wanted a core in the minute before: ${load}.`);
  return isWhole;
}

function placementRow(): Row {
  const runs = Array.from({ length: PLACEMENTS }, () => measurePlacement(SERVERS));
  const seconds = spread(runs.map((run) => run.seconds))!;
  const { bytes, buckets } = runs[0]!;
  return {
    what: `placement for ${count(SERVERS)} servers and ${count(buckets)} buckets`,
    result: `${spreadText(seconds, threeDigits, ' s')}; the view has ${size(bytes)}`,
    figures: `${count(bytes)} bytes, ${(bytes / buckets).toFixed(1)} for each bucket`,
  };
}
