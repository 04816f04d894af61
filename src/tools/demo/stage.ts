import { strict as assert } from 'node:assert';
import process from 'node:process';

import { Exit } from '../../cli/exit-code.js';
import type { Daemon, LocalCluster } from '../harness/local-cluster.js';

export const WAIT_MS = 60_000;

/** A cluster of the demo. Prints each process that it starts and each command that it runs. */
export class Stage {
  constructor(readonly cluster: LocalCluster) {}

  async start(servers: number): Promise<void> {
    await this.cluster.start(0);
    const { options, pid, listen } = this.cluster.leader;
    say(`$ kvs-viewleader ${options.join(' ')} &\nview leader: pid ${pid}, ${listen}`);
    for (let started = 0; started < servers; started++) await this.addServer();
    await this.cluster.settled(servers);
  }

  /** Servers start one at a time, so that their numbers in the view match their directories. */
  async addServer(): Promise<Daemon> {
    const server = await this.cluster.addServer();
    const { options, pid, listen } = server;
    say(`$ kvs-server ${options.join(' ')} &   # ${this.nameOf(server)}: pid ${pid}, ${listen}`);
    return server;
  }

  numberOf(server: Daemon): number {
    return this.cluster.servers.indexOf(server) + 1;
  }

  nameOf(server: Daemon): string {
    return `server ${this.numberOf(server)}`;
  }

  /** Runs `kvs-client`, prints the command with its result or error, and returns that. */
  async command(line: string, expectedCode: number = Exit.Done): Promise<string> {
    say(`$ kvs-client ${line}`);
    const { code, stdout, stderr } = await this.cluster.client(line.split(' '));
    assert.equal(code, expectedCode, `kvs-client ${line} exited with code ${code}: ${stderr}`);
    // An error ends with a hint, which would not fit the line.
    const text = code === Exit.Done ? stdout.toString().trimEnd() : stderr.replace(/;[^;]*$/, '');
    say(text);
    return text;
  }

  /** Runs `kvs-client` without printing, and returns its output. */
  async quietly(line: string): Promise<string> {
    return (await this.cluster.client(line.split(' '))).stdout.toString().trimEnd();
  }

  async stop(): Promise<void> {
    const bad = await this.cluster.stopAll();
    if (bad.length > 0) throw new Error(`${bad.join(', ')} did not stop cleanly`);
  }
}

export function title(text: string): void {
  say(`\n== ${text}`);
}

export function say(text: string): void {
  process.stdout.write(`${text}\n`);
}
