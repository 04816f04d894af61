import { History } from '../../checkers/history.js';
import type { Prng } from '../../checkers/prng.js';
import type { WatchHistory } from '../../checkers/watches.js';
import { keyIn, Mode } from '../../../core/view/namespace.js';
import type { World } from '../world.js';
import { Client, type ClientOptions } from './client.js';
import { KeyWatcher } from './key-watcher.js';
import { overwrite, type Playground } from './workload.js';

const TTL_MS = 300;
const ALL = { start: '', end: '' };
/** Indexes that no other clients and watchers have. */
const WRITERS = [690, 691];
const WATCHER = 80;

/** Writers and a watcher of a hashed namespace that logs previous values, which also expire. */
export class PreviousClients {
  readonly history = new History();
  readonly all: { readonly idle: boolean }[] = [];

  constructor(
    private readonly world: World,
    private readonly watched: WatchHistory,
    private readonly play: Playground,
    private readonly timeoutMs: ClientOptions['timeoutMs'],
  ) {}

  /** Creates the namespace with this number once lower ones exist, and starts the clients. */
  begin(number: number, random: Prng): void {
    const { world, watched, play, history, timeoutMs, all } = this;
    const { namespaces, rows } = world.view;
    const namespace = 'previous';
    if (play.over()) return;
    if (!namespaces.has(number) || rows.length === 0) {
      if (number === 1 || namespaces.has(number - 1)) {
        world.leader.createNamespace(namespace, Mode.Strong, TTL_MS, 0, null, true);
      }
      world.clock.after(100, () => this.begin(number, random));
      return;
    }
    const space = keyIn(number, '');
    const keys = ['a', 'b', 'c', 'd'].map((key) => space + key);
    for (const index of WRITERS) {
      const own = random.fork(`writer ${index}`);
      const script = overwrite(own, { ...play, keys, sums: [`${space}sum`] });
      all.push(new Client(world, history, index, own, script, { timeoutMs, namespace }));
    }
    const options = { range: ALL, isOver: play.over, namespace };
    all.push(new KeyWatcher(world, watched, WATCHER, random, options));
  }
}
