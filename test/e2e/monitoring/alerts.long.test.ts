// The shipped alerts, on recorded series.
import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { expect, jest, test } from '@jest/globals';
import { parse, parseAllDocuments, stringify } from 'yaml';

import { temporaryDirectory } from '../support.js';
import { describeWith } from '../view-stores/shared.js';
import { SHIPPED, shipped } from './prometheus.js';
import { promtool } from './promtool.js';

jest.setTimeout(600_000);

interface Rule {
  readonly alert: string;
  readonly annotations: { readonly runbook_url: string };
}

/** Input series for what the tests with real faults do not cause. A title begins with its alert. */
const RECORDED: Readonly<Record<string, Readonly<Record<string, string>>>> = {
  'KvsServerDown of a server that is replaced': { kvs_server_up: '1x5 0 stale' },
  KvsAuditLogFailing: { kvs_audit_log_up: '0x60' },
  'KvsAuditLogFailing after a loss': { kvs_audit_lines_dropped_total: '0x30 9x30' },
  'KvsDataDamaged since before the first scrape': {
    kvs_data_damaged: '1x60',
    kvs_damages_total: '1x60',
  },
  KvsCertificateExpired: { kvs_certificate_expiry_timestamp_seconds: '600x10 stale' },
  'KvsClientsRefused for one client among many': {
    kvs_calls_refused_total: '0+1x60',
    kvs_requests_total: '0+9000x60',
  },
  'KvsRequestsFailing in a small namespace': {
    'kvs_requests_total namespace="large",code="OK"': '0+9000x60',
    'kvs_requests_total namespace="small",code="DAMAGED"': '0+9x60',
    kvs_request_failures_total: '0+9x60',
  },
  KvsViewStoreDown: { kvs_view_store_up: '0x60' },
  KvsProcessRestarting: { process_start_time_seconds: '0+60x60' },
  KvsNotReady: { kvs_ready: '0x60' },
  KvsNoSpaceForCopies: { kvs_replicas_without_space: '512x60' },
  KvsNoSpaceForRepair: { kvs_server_loss_irreparable: '1x60' },
  KvsDiskFillsEarly: { kvs_server_fills_early: '1x60' },
  KvsSlowServer: { kvs_server_slow: '1x60' },
  KvsMoveStuck: { kvs_move_stalled_seconds: '0+60x60' },
  KvsWritesStalled: { kvs_commit_stalled_seconds: '0+60x60' },
  KvsResourceNearLimit: { kvs_resource_usage_ratio: '0.9x60' },
  KvsFileDescriptorsLow: { process_open_fds: '900x60', process_max_fds: '1024x60' },
  KvsDataDamaged: { kvs_damages_total: '0x30 1x30' },
  KvsWritesMissing: { kvs_server_kept_buckets: '32x60' },
  KvsClockSkew: { kvs_server_clock_skew_seconds: '-30x60' },
  KvsBackupOld: { kvs_backup_age_seconds: '93000+60x60' },
};

type Series = { series: string; values: string }[];

/** Further labels of a metric follow its name after a space. */
function seriesOf(labels: string, metrics: Readonly<Record<string, string>>): Series {
  return Object.entries(metrics).map(([metric, values]) => {
    const [name, more = ''] = metric.split(' ');
    return { series: `${name}{${labels},${more}}`, values };
  });
}

function server(
  job: string,
  values: string,
  up = values,
  ready = values,
  instance = 'server',
): Series {
  return seriesOf(`job="${job}",instance="${instance}"`, {
    up,
    kvs_ready: ready,
    kvs_has_view_leader: values,
  });
}

/** A view leader and a server with the same fate. */
function cluster(job: string, values: string, up = values): Series {
  return [...server(job, values, up), ...leader(job, values, up)];
}

function leader(job: string, values: string, up = values): Series {
  return seriesOf(`job="${job}",instance="leader"`, {
    up,
    kvs_ready: values,
    kvs_leader_active: values,
  });
}

const [WELL, GONE, DOWN] = ['1x60', '1x10 stale', '1x10 0x50'];
const OTHER = cluster('kvs-other', WELL);
const IS_DOWN = 'alertname="KvsClusterDown",job="kvs"';

/** Series with one sample a minute, and the labels of the critical alerts that they must fire. */
const OUTAGES: [string, Series, string[]][] = [
  ['all daemons are down', cluster('kvs', GONE, DOWN), [IS_DOWN]],
  ['all targets have vanished', cluster('kvs', GONE), [IS_DOWN]],
  ['one of two clusters has vanished', [...cluster('kvs', GONE), ...OTHER], [IS_DOWN]],
  ['a cluster was never reached', [...cluster('kvs', '_', '0x60'), ...OTHER], [IS_DOWN]],
  ['Prometheus knows no cluster', [], ['alertname="KvsClusterDown"']],
  ['only a view leader is left', [...leader('kvs', WELL), ...server('kvs', GONE)], [IS_DOWN]],
  ['no server is ready', [...leader('kvs', WELL), ...server('kvs', WELL, WELL, DOWN)], [IS_DOWN]],
  [
    'the servers crash again and again',
    [...leader('kvs', WELL), ...server('kvs', '1 stale _ '.repeat(21).trim())],
    ['alertname="KvsRepeatedOutages",job="kvs"'],
  ],
  ['a cluster has returned', cluster('kvs', '1 stale _x8 1x50'), []],
  [
    'one of two servers is down',
    [...cluster('kvs', WELL), ...server('kvs', GONE, DOWN, GONE, 'second')],
    [],
  ],
  [
    'a job of another program has kvs in its name',
    [...OTHER, ...seriesOf('job="kvs-etcd"', { up: WELL })],
    [],
  ],
  [
    'a stranger calls for three minutes',
    [...OTHER, ...seriesOf('job="kvs-other"', { kvs_calls_refused_total: '0+600x3 1800x57' })],
    [],
  ],
  [
    // A daemon cannot tell a client whose token was revoked from a stranger.
    'a caller without valid credentials keeps calling a busy cluster',
    [
      ...OTHER,
      ...seriesOf('job="kvs-other"', {
        kvs_calls_refused_total: '0+60x60',
        kvs_requests_total: '0+600x60',
      }),
    ],
    ['alertname="KvsClientsRefused",job="kvs-other"'],
  ],
];

/** Returns promtool's complaint unless exactly these critical alerts fire at each of the times. */
function checkCritical(
  series: Series,
  alerts: string[],
  { rules = shipped('alerts.yml'), interval = '1m', times = ['14m', '59m'] } = {},
): string {
  const directory = temporaryDirectory();
  const checks = times.map((time) => ({
    expr: 'count by (alertname, job) (ALERTS{alertstate="firing",severity="critical"})',
    eval_time: time,
    exp_samples: alerts.map((labels) => ({ labels: `{${labels}}`, value: 1 })),
  }));
  const tests = [{ interval, input_series: series, promql_expr_test: checks }];
  const file = join(directory, 'tests.yml');
  writeFileSync(join(directory, 'rules.yml'), rules);
  writeFileSync(
    file,
    stringify({ rule_files: ['rules.yml'], evaluation_interval: interval, tests }),
  );
  return promtool(['test', 'rules', file]);
}

test('each alert links to its own section, and uses metrics that exist', () => {
  const { groups } = parse(shipped('alerts.yml')) as { groups: { rules: Rule[] }[] };
  const rules = groups.flatMap((group) => group.rules);
  const [runbooks = '', metrics] = ['alerts', 'metrics'].map((page) => {
    return readFileSync(join(SHIPPED, '../../docs', `${page}.md`), 'utf8');
  });
  const sections = runbooks.match(/(?<=^### )Kvs\w+$/gm)!;
  expect(rules.map(({ alert, annotations }) => [alert, annotations.runbook_url])).toEqual(
    sections.map((name) => [name, `docs/alerts.md#${name.toLowerCase()}`]),
  );
  for (const name of shipped('alerts.yml').match(/\b(?:kvs|process)_\w+/g)!) {
    expect(metrics).toContain(`| \`${name.replace(/_(?:bucket|sum)$/, '')}\` |`);
  }
});

describeWith('promtool')('with Prometheus', () => {
  test.each(OUTAGES)('the critical alerts when %s', (_, series, alerts) => {
    expect(checkCritical(series, alerts)).toBe('');
  });

  test('a cluster that has vanished beside another one fires for 7 days', () => {
    const series = [...cluster('kvs', '1 stale'), ...cluster('kvs-other', '1x200')];
    expect(checkCritical(series, [IS_DOWN], { interval: '1h', times: ['2h', '167h'] })).toBe('');
    expect(checkCritical(series, [], { interval: '1h', times: ['170h'] })).toBe('');
  });

  test.each([
    ['stop after steady ones', '0+60x70 4200x200', true],
    ['stop, and the servers restart', '0+60x70 stale', true],
    ['stop and resume', '0+60x70 4200x8 4260+60x200', false],
    ['come only now and then', '0+60x20 1200x40 1200+60x10 1800x200', false],
  ])('the critical alerts when requests %s', (_, values, fires) => {
    const requests = seriesOf('job="kvs"', { kvs_requests_total: values });
    const alerts = fires ? ['alertname="KvsRequestsStopped",job="kvs"'] : [];
    const times = ['82m', '4h'];
    expect(checkCritical([...cluster('kvs', '1x250'), ...requests], alerts, { times })).toBe('');
  });

  test('promtool accepts the files, and recorded series fire their alerts', () => {
    const [config, rules] = [join(SHIPPED, 'prometheus.yml'), join(SHIPPED, 'alerts.yml')];
    expect(promtool(['check', 'config', '--syntax-only', config])).toBe('');
    expect(promtool(['check', 'rules', '--lint-fatal', rules])).toBe('');
    const tests = Object.entries(RECORDED).map(([title, series]) => ({
      interval: '1m',
      input_series: [...server('kvs', '1x60'), ...seriesOf('job="kvs"', series)],
      promql_expr_test: [
        {
          expr: 'count by (alertname) (ALERTS{alertstate="firing"})',
          eval_time: '50m',
          exp_samples: [{ labels: `{alertname="${title.split(' ')[0]}"}`, value: 1 }],
        },
      ],
    }));
    // A cluster that has never had a backup.
    tests.push({
      interval: '5m',
      input_series: [{ series: 'kvs_buckets{job="kvs"}', values: '1024x330' }],
      promql_expr_test: ['25h', '27h'].map((time, firing) => ({
        expr: 'count(ALERTS{alertname="KvsBackupOld",alertstate="firing"}) or vector(0)',
        eval_time: time,
        exp_samples: [{ labels: '{}', value: firing }],
      })),
    });
    const file = join(temporaryDirectory(), 'tests.yml');
    writeFileSync(file, stringify({ rule_files: [rules], tests }));
    expect(promtool(['test', 'rules', file])).toBe('');
  });
});

describeWith('promtool', 'helm')('the rules of the chart', () => {
  test('expect the cluster of their release, also if Prometheus has never seen it', () => {
    const args = [
      'template',
      'kvs',
      join(SHIPPED, '../helm/kvs'),
      '--namespace=shop',
      '--show-only=templates/monitoring.yaml',
      '--set=monitoring.rules.enabled=true,monitoring.podMonitor.enabled=true',
    ];
    const text = execFileSync('helm', args, { encoding: 'utf8', stdio: 'pipe' });
    const [monitor, rule] = parseAllDocuments(text).map((one) => one.toJS().spec);
    const job = monitor.podMetricsEndpoints[0].relabelings[0].replacement;
    const rules = stringify(rule);
    expect(checkCritical(OTHER, [`alertname="KvsClusterDown",job="${job}"`], { rules })).toBe('');
    expect(checkCritical(cluster(job, WELL), [], { rules })).toBe('');
  });
});
