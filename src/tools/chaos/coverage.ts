import { Coverage } from '../checkers/coverage.js';

/** The faults that must occur in each run, by the name of its command. */
export const FAULTS = {
  pause: ['pause'],
  burst: ['pause'],
  backlog: [],
  idle: ['busy process'],
  fleet: ['kill of the view leader'],
  crowd: ['kill of a server'],
  stall: ['kill', 'stall'],
  kill: ['kill of a server', 'kill of the view leader'],
  disk: ['old disk', 'power cut'],
  deaf: ['deaf server'],
  peers: ['cut link'],
  gone: ['lost disk', 'power cut'],
  setr: ['kill before-decision', 'kill after-decision'],
  move: ['kill of the donor', 'kill of the receiver', 'kill of the view leader'],
  growth: [
    'cold-start',
    'join',
    'drain',
    'replace',
    'away',
    'rolling',
    'rough-join',
    'rough-shrink',
    'kill or pause',
  ],
  backup: ['kill', 'join'],
  watch: ['kill of a server', 'kill of watchers', 'join'],
  lock: ['kill of a holder', 'stop of a holder'],
  jobs: ['kill of the primary', 'pause of the primary', 'kill of a worker'],
  'job-backlog': [],
  etcd: ['kill', 'pause', 'join'],
  mixed: ['kill', 'pause', 'backup', 'drain', 'join', 'pause of the view leader'],
  storage: ['kill', 'close'],
  ageing: ['join', 'drain'],
  // The attacker's thread expects its own, from `ATTACKS` and `CALLS`.
  fuzz: [],
  cut: ['cut link'],
  bits: ['flipped bit', 'two bits in a block'],
  files: [
    'flipped bit',
    'zeroed block',
    'truncated',
    'missing',
    'older version',
    'read error',
    'write error',
    'no space',
  ],
} as const;

type Fault = `fault ${(typeof FAULTS)[keyof typeof FAULTS][number]}`;

/** Counting a fault that no run expects does not compile. */
interface ChaosCoverage extends Omit<Coverage, 'count'> {
  count<Kind extends string>(
    kind: Kind extends `fault ${string}` ? Fault : Kind,
    times?: number,
  ): void;
}

/** The counts of the scenario that this process runs. `main.ts` prints and judges them. */
export const coverage: ChaosCoverage = new Coverage();
