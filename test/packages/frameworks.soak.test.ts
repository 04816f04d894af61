// The recipes of docs/frameworks.md, in fresh projects with the latest version of each framework.
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import process from 'node:process';

import { describe, expect, jest, test } from '@jest/globals';

import { waitFor } from '../../src/embedded/daemon.js';
import { readOwner } from '../../src/embedded/owner.js';
import { freePort } from '../../src/tools/harness/free-port.js';
import { afterTest, temporaryDirectory } from '../e2e/support.js';
import { tarballs } from '../support/packages.js';

jest.setTimeout(900_000);

const WAIT_MS = 180_000;
const PAGE = readFileSync(new URL('../../docs/frameworks.md', import.meta.url), 'utf8');

interface Visit {
  readonly visits: number;
  readonly worker?: number;
  readonly edits?: number;
}

/** Returns the blocks of a section by their first line, which is a path or the title of commands. */
function blocksOf(title: string, language: 'js' | 'sh'): Map<string, string> {
  const section = PAGE.split(/^## /m).find((text) => text.startsWith(`${title}\n`))!;
  const blocks = section.matchAll(/^```(\w+)\n(?:\/\/|#) (.*?)\n(.*?)^```$/gms);
  return new Map(
    Array.from(blocks).flatMap(([, own, name, code]) => (own === language ? [[name!, code!]] : [])),
  );
}

function isRunning(pid: number): boolean {
  try {
    return process.kill(pid, 0);
  } catch {
    return false;
  }
}

/** A project with the files of a recipe. Every answer of its servers must continue one count. */
class Project {
  private readonly root = temporaryDirectory();
  readonly directory = join(this.root, 'project');
  private readonly dataDir = join(this.root, 'state');
  private readonly commands: Map<string, string>;
  private visits = 0;
  private edits = 0;
  private output = '';

  constructor(title: string) {
    this.commands = blocksOf(title, 'sh');
    for (const [path, code] of blocksOf(title, 'js')) this.write(path, code);
    this.write('package.json', '{ "type": "module" }');
    afterTest(async () => {
      const owner = readOwner(this.dataDir);
      await waitFor('the end of the store', WAIT_MS, () => !owner || !isRunning(owner.pid));
    });
  }

  write(path: string, text: string): void {
    mkdirSync(dirname(join(this.directory, path)), { recursive: true });
    writeFileSync(join(this.directory, path), text);
  }

  read(path: string): string {
    return readFileSync(join(this.directory, path), 'utf8');
  }

  /** `instead`: replaces the command of the recipe. */
  async install(instead = 'Install'): Promise<void> {
    await this.run(instead);
    await this.run(`npm install ${Object.values(tarballs()).join(' ')}`);
  }

  /** Starts the commands with this title, or else the text, in a process group of their own. */
  private start(commands: string, port = 0) {
    const env = {
      // For the user's settings of npm.
      ...Object.fromEntries(
        Object.entries(process.env).filter(([name]) =>
          /^npm_config_|_proxy$|^HOME$|CA_CERTS$/i.test(name),
        ),
      ),
      PATH: process.env['PATH'],
      PORT: String(port),
      HOST: '127.0.0.1',
      HOSTNAME: '127.0.0.1',
      STATE_DIR: this.dataDir,
      PM2_HOME: join(this.root, 'pm2'),
      PM2_DISABLE_VERSION_CHECK: 'true',
      NEXT_TELEMETRY_DISABLED: '1',
      DO_NOT_TRACK: '1',
      npm_config_audit: 'false',
    };
    // Development and production get one directory, so that they continue one count.
    const script = this.commands.get(commands)?.replace(/^STATE_DIR=\S+ /, '') ?? commands;
    const child = spawn('bash', ['-ec', script], { cwd: this.directory, env, detached: true });
    for (const stream of [child.stdout, child.stderr]) {
      stream.on('data', (text) => (this.output = `${this.output}${text}`.slice(-8000)));
    }
    const ended = once(child, 'close');
    const stop = async (signal: NodeJS.Signals = 'SIGTERM'): Promise<void> => {
      if (isRunning(-child.pid!)) process.kill(-child.pid!, signal);
      await ended;
    };
    afterTest(() => stop('SIGKILL'));
    return { ended, stop };
  }

  async run(commands: string, port = 0): Promise<void> {
    const [code] = await this.start(commands, port).ended;
    if (code !== 0) throw new Error(`${commands} ended with ${code}:\n${this.output}`);
  }

  /** Starts a server, and waits for its first answer. */
  async serve(commands: string) {
    const port = await freePort();
    const server = this.start(commands, port);
    await this.until(port, () => true);
    return { ...server, port };
  }

  /** Repeats requests until an answer fits. One that has failed may have counted. */
  async until(port: number, fits: (visit: Visit) => boolean): Promise<void> {
    let failed = 0;
    const isThere = async (): Promise<boolean> => {
      const visit = await this.request(port).catch((error: Error) => {
        if (Object(error.cause).code !== 'ECONNREFUSED') failed += 1;
      });
      if (visit === undefined) return false;
      expect(visit.visits).toBeGreaterThan(this.visits);
      expect(visit.visits).toBeLessThanOrEqual(this.visits + 1 + failed);
      [this.visits, failed] = [visit.visits, 0];
      return fits(visit);
    };
    await waitFor('an answer', WAIT_MS, isThere, 200).catch((cause: Error) => {
      throw new Error(`${cause.message}\n${this.output}`, { cause });
    });
  }

  /** Sends 40 requests at once, each of which must count once. Returns the workers that answer. */
  async expectShared(...ports: number[]): Promise<Set<number | undefined>> {
    const requests = Array.from({ length: 40 }, (_, at) => this.request(ports[at % ports.length]!));
    const answers = await Promise.all(requests);
    const counts = answers.map(({ visits }) => visits).toSorted((a, b) => a - b);
    expect(counts).toEqual(answers.map(() => (this.visits += 1)));
    return new Set(answers.map(({ worker }) => worker));
  }

  private async request(port: number): Promise<Visit> {
    const options = { headers: { connection: 'close' }, signal: AbortSignal.timeout(WAIT_MS) };
    const response = await fetch(`http://127.0.0.1:${port}/visits`, options);
    if (!response.ok) throw new Error(`${response.status}: ${await response.text()}`);
    return (await response.json()) as Visit;
  }

  /** Edits the route twice while the server for development runs. */
  async develop(route: string): Promise<void> {
    const { port, stop } = await this.serve('Develop');
    const source = this.read(route);
    for (const _ of [1, 2]) {
      this.edits += 1;
      this.write(route, source.replace('{ visits:', `{ edits: ${this.edits}, visits:`));
      await this.until(port, ({ edits }) => edits === this.edits);
      await this.expectShared(port);
    }
    await stop();
  }

  /** Builds, and leaves only the copy of the build. */
  async release(): Promise<void> {
    await this.run('Build');
    for (const name of readdirSync(this.directory)) {
      rmSync(join(this.directory, name), { recursive: true });
    }
    expect(existsSync(join(this.root, 'release'))).toBe(true);
  }

  /** Runs two instances, kills the first, and ends and starts the second. */
  async produce(commands = 'Run'): Promise<void> {
    const [first, second] = [await this.serve(commands), await this.serve(commands)];
    await this.expectShared(first.port, second.port);
    await first.stop('SIGKILL');
    await this.expectShared(second.port);
    await second.stop();
    await (await this.serve(commands)).stop();
  }
}

describe('the recipe keeps one count through reloads and restarts', () => {
  test('Express, under node --watch and with four workers of pm2', async () => {
    const project = new Project('Express');
    await project.install();
    await project.develop('app.js');
    const port = await freePort();
    const seen = new Set<number | undefined>();
    afterTest(() => project.run('npx pm2 kill'));
    for (const commands of ['Run', 'Replace the workers', 'npx pm2 restart app']) {
      await project.run(commands, port);
      const expected = seen.size + 4;
      await project.until(port, ({ worker }) => seen.add(worker).size === expected);
      await project.expectShared(port);
    }
  });

  test('Fastify', async () => {
    const project = new Project('Fastify');
    await project.install();
    await project.develop('app.js');
    await project.produce();
  });

  test('Next.js, with next start and as a standalone build', async () => {
    const project = new Project('Next.js');
    await project.install();
    await project.develop('app/visits/route.js');
    const config = project.read('next.config.js');
    project.write('next.config.js', 'export default {};');
    await expect(project.run('npx next build')).rejects.toThrow('keep-kvsdb-server-external');
    project.write('next.config.js', config.replace(", output: 'standalone'", ''));
    await project.run('npx next build');
    await project.produce('npx next start');
    project.write('next.config.js', config);
    await project.release();
    await project.produce();
  });

  test.each([
    ['Install', 'serverDir'],
    ['npm install nitropack', 'srcDir'],
  ])('Nitro (%s)', async (install, option) => {
    const project = new Project('Nitro');
    project.write('nitro.config.js', project.read('nitro.config.js').replace('serverDir', option));
    await project.install(install);
    await project.develop('server/routes/visits.js');
    await project.release();
    await project.produce();
  });
});
