// The shipped alerts, on recorded series.
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';

import { expect, jest, test } from '@jest/globals';
import { parse, stringify } from 'yaml';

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
  KvsViewStoreDown: { kvs_view_store_up: '0x60' },
  KvsProcessRestarting: { process_start_time_seconds: '0+60x60' },
  KvsNotReady: { kvs_ready: '0x60' },
  KvsSlowServer: { kvs_server_slow: '1x60' },
  KvsMoveStuck: { kvs_move_stalled_seconds: '0+60x60' },
  KvsWritesStalled: { kvs_commit_stalled_seconds: '0+60x60' },
  KvsResourceNearLimit: { kvs_resource_usage_ratio: '0.9x60' },
  KvsFileDescriptorsLow: { process_open_fds: '900x60', process_max_fds: '1024x60' },
  KvsDataDamaged: { kvs_damages_total: '0x30 1x30' },
  KvsBackupOld: { kvs_backup_age_seconds: '93000+60x60' },
};

test('each alert links to its own section, and uses metrics that exist', () => {
  const { groups } = parse(shipped('alerts.yml')) as { groups: { rules: Rule[] }[] };
  const rules = groups.flatMap((group) => group.rules);
  const [operating = '', metrics] = ['operating', 'metrics'].map((page) => {
    return readFileSync(join(SHIPPED, '../../docs', `${page}.md`), 'utf8');
  });
  const sections = operating.match(/(?<=^### )Kvs\w+$/gm)!;
  expect(rules.map(({ alert, annotations }) => [alert, annotations.runbook_url])).toEqual(
    sections.map((name) => [name, `docs/operating.md#${name.toLowerCase()}`]),
  );
  for (const name of shipped('alerts.yml').match(/\b(?:kvs|process)_\w+/g)!) {
    expect(metrics).toContain(`| \`${name.replace(/_(?:bucket|sum)$/, '')}\` |`);
  }
});

describeWith('promtool')('with Prometheus', () => {
  test('promtool accepts the files, and recorded series fire their alerts', () => {
    const [config, rules] = [join(SHIPPED, 'prometheus.yml'), join(SHIPPED, 'alerts.yml')];
    expect(promtool(['check', 'config', '--syntax-only', config])).toBe('');
    expect(promtool(['check', 'rules', '--lint-fatal', rules])).toBe('');
    const tests = Object.entries(RECORDED).map(([title, series]) => ({
      interval: '1m',
      input_series: Object.entries(series).map(([name, values]) => {
        return { series: `${name}{job="kvs"}`, values };
      }),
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
