import process from 'node:process';

const isComplete = process.env['SUITE'] !== 'short';

/** Returns how many of `count` random cases or seeds to try: a fifth unless the run is complete. */
export function sweep(count: number): number {
  return isComplete ? count : Math.ceil(count / 5);
}
