// Machines with systemd in a sandbox, and an operator who follows docs/systemd.md.
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';

import { expect } from '@jest/globals';

import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { output, programPath } from '../../../src/tools/harness/spawned.js';
import { Page } from '../sandbox/page.js';
import { Sandbox } from '../sandbox/sandbox.js';

export const NAMES = ['db1', 'db2', 'db3'];
export const REPLACE = 'Replace a disk or a machine';

const ROOT = fileURLToPath(new URL('../../../', import.meta.url));
const MACHINE = `"${ROOT}test/e2e/machines/machine.sh"`;
const WAIT_SECONDS = 420;

const quoted = (text: string): string => `'${text.replaceAll("'", String.raw`'\''`)}'`;

export class Machines {
  readonly page = new Page('docs/systemd.md');
  /** The highest key that the writer was seen to have written. */
  private acknowledged = 0;
  private sandbox!: Sandbox;

  /** `writerOptions`: source text that is added to the options of the page's program. */
  constructor(private readonly writerOptions = '') {}

  /** Boots the machines, follows the six steps, and starts the writer. */
  async start(): Promise<void> {
    this.sandbox = await Sandbox.start();
    // The installation outside of the sandbox fills npm's cache for the one inside.
    const pack = `cd "${this.sandbox.directory}"
      node "${ROOT}scripts/pack/main.ts" >&2
      npm install --global --prefix outside --prefer-offline --no-audit ./kvsdb-server-*.tgz >&2
      npm config get cache; npm config get registry`;
    const npm = (await output('bash', ['-ec', pack])).trim().split('\n');
    const image = join(programPath('node26')!, '../../machine');
    await this.sandbox.run(`${MACHINE} prepare ${[image, ...npm].map(quoted).join(' ')}`);
    await this.switch('on', 'admin', ...NAMES);
    await this.on('admin', 'cp /mnt/kvsdb-server-*.tgz .');
    const steps = this.page.text.match(/(?<=^## )\d.*/gm)!;
    expect(steps).toHaveLength(6);
    for (const step of steps) await this.follow(step);
    await this.startWriter();
  }

  async stop(): Promise<void> {
    await this.sandbox?.stop();
  }

  async switch(action: 'on' | 'off' | 'erase', ...names: string[]): Promise<void> {
    await Promise.all(names.map((name) => this.sandbox.run(`${MACHINE} ${action} ${name}`)));
  }

  /** Runs Bash on a machine. Rejects if any command fails. */
  on(name: string, script: string): Promise<string> {
    return this.sandbox.run(`timeout ${WAIT_SECONDS} ${MACHINE} run ${name} ${quoted(script)}`);
  }

  /** Runs Bash in the operator's session. */
  run(script: string): Promise<string> {
    return this.explained(this.on('admin', `${this.page.commands('Run with systemd')}\n${script}`));
  }

  /** Runs a block of commands of the page, with `HOST` set to the named machine. */
  follow(heading: string, block = 0, name?: string): Promise<string> {
    const host = name === undefined ? '' : `HOST=${name}.example.com\n`;
    return this.run(host + this.page.commands(heading, block));
  }

  async untilSuccess(script: string): Promise<void> {
    await this.run(`until ${script}; do sleep 1; done`);
  }

  async untilWell(): Promise<void> {
    await this.untilSuccess('curl -fs http://db{1,2,3}.example.com:2381/health --fail-early');
    await this.untilSuccess('curl -fsk https://db{1,2,3}.example.com:748{0,1}/readyz --fail-early');
    await this.untilSuccess(`kvs-client status -o json | grep '"ok":true.*"warnings":\\[]'`);
  }

  /** Waits until a query of Prometheus has a result. */
  untilMetric(query: string): Promise<void> {
    const call = `curl -fs localhost:9090/api/v1/query --data-urlencode query=${quoted(query)}`;
    return this.untilSuccess(`${call} | grep '"value"'`);
  }

  /** Returns the servers that are not replaced. `untilWell` checks their health. */
  async serverIds(): Promise<string[]> {
    const lines = (await this.run('kvs-client members -o json')).trim().split('\n');
    const members = lines.map((line) => JSON.parse(line) as { id: string; state: string });
    return members
      .filter(({ state }) => state !== 'replaced' && state !== 'removed')
      .map(({ id }) => id);
  }

  /** Gives the operator the package of version 0.3.0, which has a further protocol version. */
  async packLaterRelease(): Promise<void> {
    await this.sandbox.run(`node "${ROOT}test/e2e/upgrade/test-build.js" ~/later 0.3.0 2 3
      tar -xf kvsdb-server-*.tgz
      cp -r later/dist/programs package/dist
      (cd package; npm pkg set version=0.3.0)`);
    await this.on('admin', 'tar -czf kvsdb-server-0.3.0.tgz -C /mnt package');
  }

  /** Starts the program of step 5. It writes the keys 1, 2, …, and exits at its first failure. */
  async startWriter(): Promise<void> {
    const program = `
import { readFile } from 'node:fs/promises';
import { setTimeout } from 'node:timers/promises';
import { connect } from '/root/package/dist/index.js';
${this.page.commands('5. Connect a program', 1).replace('connect({', `connect({ ${this.writerOptions}`)}
for (let key = ${this.acknowledged + 1}; ; key += 1) {
  await kvs.set(String(key), 'value');
  console.log(key);
  await setTimeout(50);
}`;
    await this.run(`tar -xf /mnt/kvsdb-client-*.tgz -C ~
      echo ${quoted(program)} >~/writer.mjs
      : >~/written
      systemd-run --unit writer --same-dir -p StandardOutput=append:/root/written node ~/writer.mjs`);
    await this.untilSuccess('[ -s ~/written ]');
    await this.writesContinue();
  }

  async stopWriter(): Promise<void> {
    await this.writesContinue();
    await this.run('systemctl stop writer');
  }

  /** Waits until the writer has ended with an error, as it must while the whole cluster is down. */
  async writerFails(): Promise<void> {
    await this.untilSuccess('systemctl is-failed writer');
    const log = await this.on('admin', 'systemctl reset-failed writer; cat written');
    expect(log).toMatch(/code: '(OUTCOME_UNKNOWN|UNAVAILABLE)'/);
    this.acknowledged = Number(/^[\d\n]+/.exec(log)![0].trim().split('\n').at(-1));
  }

  async writesContinue(): Promise<void> {
    const newest = async (): Promise<number> => {
      const log = await this.on('admin', 'tail -n 30 written');
      expect(log).toMatch(/^[\d\n]+$/);
      this.acknowledged = Number(log.trim().split('\n').at(-1));
      return this.acknowledged;
    };
    const before = await newest();
    const hasMore = async (): Promise<boolean> => (await sleep(300).then(newest)) >= before + 3;
    await this.explained(waitFor('writes to continue', WAIT_SECONDS * 1000, hasMore));
  }

  /** Checks that the writer continues, and that the cluster has all that it has acknowledged. */
  async expectAllWrites(): Promise<void> {
    await this.writesContinue();
    const lines = (await this.run('kvs-client -n carts export -o json')).trim().split('\n');
    const keys = new Set(lines.map((line) => Number(JSON.parse(line).key)));
    const all = Array.from({ length: this.acknowledged }, (_, index) => index + 1);
    expect(all.filter((key) => !keys.has(key))).toEqual([]);
  }

  /** Cuts the power of a machine, and checks that writes and view changes succeed without it. */
  async lose(name: string): Promise<void> {
    await this.untilWell();
    await this.switch('off', name);
    await this.expectAllWrites();
    await this.untilSuccess(`kvs-client user grant user-${this.acknowledged} --read carts`);
  }

  /** Lets the timer take a backup, destroys the three machines, and recovers. */
  async survivesDisaster(): Promise<void> {
    await this.writesContinue();
    const saved = this.acknowledged;
    // The timer finds that it has missed a night.
    await this.on(
      'db3',
      `systemctl is-active kvs-backup.timer
      systemctl stop kvs-backup{.timer,}
      printf '[Timer]\\nRandomizedDelaySec=0\\nAccuracySec=1\\n' | systemctl edit --stdin kvs-backup.timer
      touch -d '2 days ago' /var/lib/systemd/timers/stamp-kvs-backup.timer
      journalctl -n 1 --cursor-file cursor
      systemctl start kvs-backup.timer
      until journalctl --after-cursor "$(cat cursor)" | grep 'Finished kvs-backup'; do
        if systemctl is-failed kvs-backup; then journalctl -u kvs-backup >&2; exit 1; fi
        sleep 1
      done`,
    );
    await this.stopWriter();
    for (const action of ['off', 'erase', 'on'] as const) await this.switch(action, ...NAMES);
    await this.follow('Recover from a disaster');
    this.acknowledged = saved;
    await this.startWriter();
    await this.expectAllWrites();
  }

  /** Adds the logs of the machines to a failure. */
  private async explained<Result>(step: Promise<Result>): Promise<Result> {
    try {
      return await step;
    } catch (error) {
      const script = `for unit in kvs-{etcd,viewleader,server,backup}; do
        journalctl -q -n 10 -u $unit | cut -c -300; done`;
      const logs = NAMES.map((name) => this.on(name, script).catch(() => `${name} is off`));
      const message = [(error as Error).message, ...(await Promise.all(logs))].join('\n');
      throw new Error(message, { cause: error });
    }
  }
}
