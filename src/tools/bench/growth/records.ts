import { setTimeout as pause } from 'node:timers/promises';

import { count } from '../../../cli/output.js';
import { ClusterSide, type Point } from './sides.js';
import { type Part, rateRow } from './table.js';
import { inTurns } from './turns.js';

const SERVERS = 3;
const FEW = 10_000;
const MANY = [1_000_000, 10_000_000];
/** Time for the engines to merge what was loaded. */
const REST_MS = 20_000;
/** Reads come first, because the engines merge while and after records are written. */
const POINTS: readonly Point[] = [
  { work: 'reads', inFlight: 1000 },
  { work: 'reads', inFlight: 64 },
  { work: 'writes', inFlight: 1000 },
  { work: 'writes', inFlight: 64 },
];

/** Compares the rates of a cluster with many records with those of one with 10,000. */
export const measureRecords: Part = async ({ create, seconds, add }) => {
  const [few, many] = [create(), create()];
  for (const cluster of [few, many]) {
    await cluster.start(SERVERS);
    await cluster.settled(SERVERS);
  }
  const base = await ClusterSide.load(few, FEW);
  for (const records of MANY) {
    const side = await ClusterSide.load(many, records);
    await pause(REST_MS);
    for (const point of POINTS) {
      const what = `${count(records)} records: ${point.work}, ${count(point.inFlight)} in flight`;
      add(rateRow(what, `with ${count(FEW)}`, await inTurns(side, base, point, seconds)));
    }
    await side.stop();
  }
  await base.stop();
};
