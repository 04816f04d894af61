import { spawnSync } from 'node:child_process';
import { randomInt } from 'node:crypto';
import { networkInterfaces } from 'node:os';
import process from 'node:process';

/** Last part of the address of the process that created the islands. */
const HERE = 254;
/** No machine has this address, so packets to it are lost. */
const NOWHERE = '02:00:00:00:00:01';

/** Returns the first three parts of addresses that other islands on this machine do not use. */
function freeNet(): string {
  const used = Object.values(networkInterfaces()).flatMap((some = []) => some);
  for (;;) {
    const net = `10.213.${randomInt(256)}`;
    if (!used.some(({ address }) => address.startsWith(`${net}.`))) return net;
  }
}

function ip(...args: readonly string[]): void {
  const { status, stderr, error } = spawnSync('ip', args, { encoding: 'utf8' });
  if (status === 0) return;
  throw new Error(`ip ${args.join(' ')}: ${error?.message ?? stderr.trim()}`);
}

/**
 * Network namespaces on one bridge, which can be cut off and reconnected. They are not visible
 * outside of this test, and `remove` deletes everything.
 */
export class Islands {
  private readonly net = freeNet();
  private readonly tag = `kvs${process.pid % 100_000}-${this.net.split('.')[2]}`;
  private readonly made: string[] = [];

  /** Returns null if islands can be created here, otherwise the reason why not. */
  static obstacle(): string | null {
    const probe = `kvs-probe-${process.pid}`;
    try {
      ip('netns', 'add', probe);
      ip('netns', 'del', probe);
      return null;
    } catch (error) {
      return `network namespaces need Linux, root and the command ip: ${(error as Error).message}`;
    }
  }

  /** Creates `count` islands, numbered from 1 on. */
  constructor(count: number) {
    const { tag } = this;
    process.once('exit', this.remove);
    this.add(this.hub);
    ip('-n', this.hub, 'link', 'add', 'bridge', 'type', 'bridge');
    ip('-n', this.hub, 'link', 'set', 'bridge', 'up');
    for (let island = 1; island <= count; island += 1) {
      const space = this.space(island);
      this.add(space);
      ip(
        '-n',
        this.hub,
        'link',
        'add',
        `port${island}`,
        'type',
        'veth',
        'peer',
        'eth',
        'netns',
        space,
      );
      this.join(`port${island}`);
      this.name(['-n', space], 'eth', island);
      ip('-n', space, 'link', 'set', 'lo', 'up');
    }
    ip(
      '-n',
      this.hub,
      'link',
      'add',
      'here',
      'type',
      'veth',
      'peer',
      `${tag}v`,
      'netns',
      `${process.pid}`,
    );
    this.join('here');
    this.name([], `${tag}v`, HERE);
  }

  address(island: number): string {
    return `${this.net}.${island}`;
  }

  /** Address at which the islands reach the process that created them. */
  get here(): string {
    return this.address(HERE);
  }

  /** Returns the command that runs another command on an island. */
  prefix(island: number): readonly string[] {
    return ['ip', 'netns', 'exec', this.space(island)];
  }

  cut(island: number): void {
    ip('-n', this.hub, 'link', 'set', `port${island}`, 'down');
  }

  heal(island: number): void {
    ip('-n', this.hub, 'link', 'set', `port${island}`, 'up');
    // Between sites the next hop stays known during a cut. Here all are neighbours, and the kernel
    // retries a neighbour without an answer only once a second.
    for (const space of this.made) ip('-n', space, 'neigh', 'flush', 'all');
  }

  /** Cuts the link between two islands. All others can still reach both. */
  part(one: number, other: number): void {
    for (const [from, to] of bothWays(one, other)) {
      const lost = ['lladdr', NOWHERE, 'dev', 'eth', 'nud', 'permanent'];
      ip('-n', this.space(from), 'neigh', 'replace', this.address(to), ...lost);
    }
  }

  unite(one: number, other: number): void {
    for (const [from, to] of bothWays(one, other)) {
      ip('-n', this.space(from), 'neigh', 'del', this.address(to), 'dev', 'eth');
    }
  }

  /** Returns the bytes that the island has sent and received. */
  bytes(island: number): number {
    const args = ['-n', this.hub, '-s', '-j', 'link', 'show', `port${island}`];
    const { stdout } = spawnSync('ip', args, { encoding: 'utf8' });
    const [link] = JSON.parse(stdout) as { stats64: Record<'rx' | 'tx', { bytes: number }> }[];
    return (link?.stats64.rx.bytes ?? 0) + (link?.stats64.tx.bytes ?? 0);
  }

  readonly remove = (): void => {
    process.off('exit', this.remove);
    for (const space of this.made.splice(0)) spawnSync('ip', ['netns', 'del', space]);
  };

  private get hub(): string {
    return `${this.tag}-hub`;
  }

  private space(island: number): string {
    return `${this.tag}-${island}`;
  }

  private add(space: string): void {
    ip('netns', 'add', space);
    this.made.push(space);
  }

  private join(port: string): void {
    ip('-n', this.hub, 'link', 'set', port, 'master', 'bridge');
    ip('-n', this.hub, 'link', 'set', port, 'up');
  }

  private name(where: readonly string[], device: string, host: number): void {
    ip(...where, 'address', 'add', `${this.address(host)}/24`, 'dev', device);
    ip(...where, 'link', 'set', device, 'up');
  }
}

function bothWays(one: number, other: number): readonly (readonly [number, number])[] {
  return [
    [one, other],
    [other, one],
  ];
}
