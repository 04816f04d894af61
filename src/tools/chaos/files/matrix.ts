// A fault matrix on the real storage code (D7), after Ganesan et al., "Redundancy Does Not Imply
// Fault Tolerance" (FAST 2017). Its rows are the kinds of files that the daemons have written.
import { spawnSync } from 'node:child_process';
import { mkdtempSync } from 'node:fs';
import { join } from 'node:path';

import { coverage, FAULTS } from '../coverage.js';
import { filesIn, kindOf } from './faults.js';
import { ClusterImage, type Setup } from './image.js';
import { type Cell, Placement } from './placement.js';

export interface MatrixOptions {
  /** Seed of the first placement; each has the next one. */
  readonly seed: number;
  readonly placements: number;
  /** Only these kinds of files, such as `kvs-server:engine/N.ldb`. */
  readonly rows?: readonly string[];
}

const COMMAND = 'node dist/tools/chaos/main.js files';
const SETUPS: readonly Setup[] = [
  { servers: 3, end: 'kill' },
  { servers: 1, end: 'kill' },
  { servers: 3, end: 'stop' },
  { servers: 1, end: 'stop' },
];
/** A setup gets a second cluster for more placements than this, because they mostly wait. */
const FOR_ONE_CLUSTER = 20;

/** Runs the placements, and prints a line for each. Throws at the end if any has failed. */
export async function faultMatrix(
  directory: string,
  options: MatrixOptions,
  say: (line: string) => void,
): Promise<void> {
  const seeds = Array.from({ length: options.placements }, (_, at) => options.seed + at);
  // These show that damage and failing calls reach the daemons.
  if (seeds.length >= 100) coverage.expect('three servers: repaired', 'three servers: restarted');
  let failures = 0;
  const work = async (setup: Setup, left: number[]): Promise<void> => {
    const image = new ClusterImage(mkdtempSync(`${directory}/`), setup);
    await image.prepare();
    for (let seed = left.shift(); seed !== undefined; seed = left.shift()) {
      const cell = cellOf(image, seed, options.rows);
      const row = `${cell.program}:${cell.kind}`;
      const name = `${seed}: ${setup.servers} after a ${setup.end}, ${row}, ${cell.fault}`;
      coverage.count(`fault ${cell.fault}`);
      const beganMs = performance.now();
      try {
        const outcome = await new Placement(image, cell).run();
        coverage.count(`${setup.servers === 1 ? 'one server' : 'three servers'}: ${outcome}`);
        say(`${name}: ${outcome} (${Math.round((performance.now() - beganMs) / 1000)} s)`);
      } catch (error) {
        failures += 1;
        spawnSync('cp', ['-a', image.directory, join(directory, `seed-${seed}`)]);
        const { message, cause = '' } = error as Error;
        say(`${name}: FAILED: ${message} ${String(cause)}`);
        say(`  replay: ${COMMAND} --seed ${seed} --placements 1 --rows ${row}`);
      }
    }
  };
  await Promise.all(
    SETUPS.flatMap((setup, at) => {
      const left = seeds.filter((seed) => seed % SETUPS.length === at);
      const clusters = left.length > FOR_ONE_CLUSTER && setup.servers > 1 ? 2 : 1;
      return left.length === 0 ? [] : Array.from({ length: clusters }, () => work(setup, left));
    }),
  );
  if (failures > 0) throw new Error(`${failures} of ${seeds.length} placements have failed`);
}

/** Consecutive seeds reach every cell before they repeat one. */
function cellOf({ leader, primary }: ClusterImage, seed: number, only?: readonly string[]): Cell {
  const rows = [primary, leader]
    .flatMap(({ program, directory }) => {
      const kinds = new Set(filesIn(join(directory, 'last')).map(kindOf));
      return Array.from(kinds, (kind) => ({ program, kind }));
    })
    .filter(({ program, kind }) => only?.includes(`${program}:${kind}`) ?? true);
  if (rows.length === 0) throw new Error(`no file is of the kind ${only?.join(' or ')}`);
  const [setup, turn] = [seed % SETUPS.length, Math.floor(seed / SETUPS.length)];
  const column = (turn + 2 * setup) % FAULTS.files.length;
  const row = Math.floor(turn / FAULTS.files.length) + 3 * column + 7 * setup;
  return { seed, ...rows[row % rows.length]!, fault: FAULTS.files[column]! };
}
