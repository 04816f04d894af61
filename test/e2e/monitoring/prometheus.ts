import { readFileSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

import { parse, stringify } from 'yaml';

import { freePort } from '../../../src/tools/harness/free-port.js';
import {
  type Daemon,
  type LocalCluster,
  waitFor,
} from '../../../src/tools/harness/local-cluster.js';
import { spawnLogged } from '../../../src/tools/harness/spawned.js';
import { afterTest, temporaryDirectory } from '../support.js';

export const SHIPPED = fileURLToPath(new URL('../../../deploy/monitoring', import.meta.url));

const SECONDS: Readonly<Record<string, number>> = { s: 1, m: 60, h: 3600 };
/** No duration becomes shorter, so that a scrape ends in time on an overloaded machine. */
const LEAST_SECONDS = 2;
const WAIT_MS = 180_000;

type Labels = Readonly<Record<string, string>>;

export function shipped(file: string): string {
  return readFileSync(join(SHIPPED, file), 'utf8');
}

/** Returns the directory with the certificate of Prometheus. */
export function scraperOf(certsDir: string): string {
  return join(certsDir, 'prometheus');
}

/** Starts a daemon again at the addresses that Prometheus knows. */
export async function restart(daemon: Daemon): Promise<void> {
  const { listen, http } = daemon.lastPorts!;
  await daemon.stop();
  daemon.spawn(['--listen', listen, '--http', http]);
  await daemon.ready(120_000);
}

/** Divides all durations of a file, such as `5m`. Thresholds stay as they are. */
function faster(text: string, times: number): string {
  return text.replace(/\b(\d+)([smh])\b/g, (_, count: string, unit: string) => {
    return `${Math.max(LEAST_SECONDS, Math.round((Number(count) * SECONDS[unit]!) / times))}s`;
  });
}

/** Also scales the threshold that counts the steps of a subquery, of which fewer are left. */
function fasterRules(times: number): string {
  return faster(shipped('alerts.yml'), times).replace(
    /\[(\d+)s:(\d+)s\]\) > 20/,
    (all, range, step) => all.replace(/20$/, String(range / step / 3)),
  );
}

/** A real Prometheus with the shipped configuration and rules, until the test ends. */
export class Prometheus {
  private constructor(
    private readonly address: string,
    private readonly targetsFile: string,
  ) {}

  /** Resolves when it has scraped every daemon. Its time runs `times` as fast as usual. */
  static async start(cluster: LocalCluster, times: number): Promise<Prometheus> {
    const directory = temporaryDirectory();
    const text = faster(shipped('prometheus.yml'), times);
    const config = parse(text.replaceAll('/etc/prometheus/kvs', scraperOf(cluster.certsDir!)));
    const targetsFile = join(directory, 'targets.json');
    const discovery = { static_configs: [], file_sd_configs: [{ files: [targetsFile] }] };
    config.scrape_configs = [{ ...config.scrape_configs[0], ...discovery }];
    writeFileSync(join(directory, 'prometheus.yml'), stringify(config));
    writeFileSync(join(directory, 'alerts.yml'), 'groups: []');
    const address = `127.0.0.1:${await freePort()}`;
    const prometheus = new Prometheus(address, targetsFile);
    prometheus.discover({ kvs: cluster.daemons });
    const options = [
      `--config.file=${join(directory, 'prometheus.yml')}`,
      `--storage.tsdb.path=${join(directory, 'data')}`,
      `--web.listen-address=${address}`,
    ];
    const log = join(directory, 'log');
    const running = spawnLogged(['prometheus', ...options], log);
    afterTest(() => running.stop('SIGKILL'));
    await waitFor('the first scrapes', WAIT_MS, async () => {
      if (!running.alive) throw new Error(readFileSync(log, 'utf8'));
      return (await prometheus.query('up == 1').catch(() => [])).length === cluster.daemons.length;
    });
    // The first discovery takes 5 s at any speed, which the faster rules would take for an outage.
    writeFileSync(join(directory, 'alerts.yml'), fasterRules(times));
    running.signal('SIGHUP');
    await waitFor('the rules', WAIT_MS, async () => {
      return (await (await fetch(`http://${address}/api/v1/rules`)).text()).includes('Kvs');
    });
    return prometheus;
  }

  /** Replaces the targets of all jobs, as the service discovery of Kubernetes does. */
  discover(jobs: Readonly<Record<string, readonly Daemon[]>>): void {
    const groups = Object.entries(jobs).map(([job, daemons]) => {
      return { labels: { job }, targets: daemons.map(({ lastPorts }) => lastPorts!.http) };
    });
    writeFileSync(`${this.targetsFile}.new`, JSON.stringify(groups));
    renameSync(`${this.targetsFile}.new`, this.targetsFile);
  }

  /** Returns the labels of the series that have a number now. */
  async query(query: string): Promise<Labels[]> {
    const response = await fetch(`http://${this.address}/api/v1/query`, {
      method: 'POST',
      body: new URLSearchParams({ query }),
    });
    if (!response.ok) throw new Error(`${query}: ${await response.text()}`);
    const { data } = (await response.json()) as {
      data: { result: { metric: Labels; value: [number, string] }[] };
    };
    return data.result.filter(({ value }) => value[1] !== 'NaN').map(({ metric }) => metric);
  }

  /** Returns the labels of all alerts that have fired since the start. */
  fired(): Promise<Labels[]> {
    return this.query('max_over_time(ALERTS{alertstate="firing"}[1h])');
  }

  /** Waits until an alert with these labels fires. */
  async fires(alertname: string, labels: Labels = {}): Promise<void> {
    const matchers = Object.entries({ ...labels, alertname, alertstate: 'firing' });
    const query = `ALERTS{${matchers.map(([name, value]) => `${name}="${value}"`).join(',')}}`;
    await this.until(query, async () => (await this.query(query)).length > 0);
  }

  /** Like `waitFor`; the error lists the present alerts. */
  async until(what: string, condition: () => Promise<boolean>): Promise<void> {
    await waitFor(what, WAIT_MS, condition, 500).catch(async (error: Error) => {
      throw new Error(`${error.message}; alerts: ${JSON.stringify(await this.query('ALERTS'))}`);
    });
  }
}
