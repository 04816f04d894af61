// The commands of the tour and of the landing page print what these pages show.
import { spawn } from 'node:child_process';
import { randomInt } from 'node:crypto';
import { once } from 'node:events';
import { symlinkSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { createInterface } from 'node:readline';

import { expect, jest, test } from '@jest/globals';

import { waitFor } from '../../src/embedded/daemon.js';
import { BIN } from '../../src/embedded/programs.js';
import { Page } from './sandbox/page.js';
import { afterTest, temporaryDirectory } from './support.js';

jest.setTimeout(600_000);

const TOUR = new Page('docs/tour.md');
/** These commands show what the servers have reported so far, so their output must converge. */
const LAGGING = /^kvs-client (?:view|rebalance status|shards (?:list|members|keys))\b/;

/** A Bash with the programs on its PATH. Its own loopback address keeps the pages' ports free. */
class Terminal {
  private readonly host = `127.${randomInt(1, 255)}.${randomInt(255)}.${randomInt(1, 255)}`;
  private readonly bash;
  private readonly lines;
  private errors = '';

  constructor() {
    const folder = temporaryDirectory();
    for (const name of ['kvs-viewleader', 'kvs-server', 'kvs-client']) {
      symlinkSync(join(BIN, `${name}.js`), join(folder, name));
    }
    const env = {
      PATH: [folder, dirname(process.execPath), process.env['PATH']].join(':'),
      TMPDIR: folder,
      KVS_LISTEN: `${this.host}:7400`,
      KVS_HTTP: `${this.host}:0`,
      KVS_URL: `kvs://${this.host}:7400`,
      KVS_TIMEOUT: '60s',
    };
    this.bash = spawn('bash', { cwd: dirname(BIN), env, detached: true });
    this.bash.stderr.on('data', (part) => (this.errors += part));
    this.lines = createInterface(this.bash.stdout)[Symbol.asyncIterator]();
    afterTest(async () => {
      process.kill(-this.bash.pid!, 'SIGKILL');
      await once(this.bash, 'close');
    });
  }

  /** Runs commands that must succeed, and returns their standard output. */
  async run(commands: string): Promise<string> {
    this.errors = '';
    const own = commands.replaceAll('127.0.0.1', this.host);
    this.bash.stdin.write(`{ ${own}\n} < /dev/null; printf '\\nexit code %s\\n' $?\n`);
    let output = '';
    for (;;) {
      const { value: line = 'exit code of Bash' } = await this.lines.next();
      if (line === 'exit code 0') return output.trim().replaceAll(this.host, '127.0.0.1');
      if (line.startsWith('exit code ')) throw new Error(`${commands}: ${line}\n${this.errors}`);
      output += `${line}\n`;
    }
  }

  /** Runs each command of the `console` blocks in a text, and compares its output. */
  async replay(text: string): Promise<number> {
    const steps = Array.from(text.matchAll(/^\$ (.*)\n((?:(?!\$ |```).*\n)*)/gm));
    for (const [, command = '', shown = ''] of steps) {
      const literal = shown.trim().replace(/[\\^$.*+?()[\]{}|]/g, '\\$&');
      const pattern = new RegExp(`^${literal.replace(/ +/g, ' +').replaceAll('…', '.*')}$`);
      let output = await this.run(command);
      if (LAGGING.test(command) && !pattern.test(output)) {
        const converges = async () => pattern.test((output = await this.run(command)));
        // The assertion below reports a timeout, with the last output.
        await waitFor(command, 60_000, converges).catch(() => undefined);
      }
      expect({ command, output }).toEqual({ command, output: expect.stringMatching(pattern) });
    }
    return steps.length;
  }
}

test('the five designs of the tour print what the page shows', async () => {
  const terminal = new Terminal();
  await terminal.run(TOUR.commands('A tour of five designs'));
  const [, ...designs] = TOUR.text.split('\n## ');
  expect(designs).toHaveLength(5);
  for (const design of designs) expect(await terminal.replay(design)).toBeGreaterThan(4);
});

test('the first commands of the landing page print what it shows', async () => {
  expect(await new Terminal().replay(new Page('scripts/docs/home.md').text)).toBeGreaterThan(2);
});
