// The words of problems. No test outside this folder depends on them.
import { describe, expect, test } from '@jest/globals';

import { commandText } from '../../../src/core/common/advice.js';
import { explain, problemText } from '../../../src/core/reports/problem-texts.js';
import { causeOf, identityOf, type Problem } from '../../../src/core/reports/problem.js';
import type { Members } from '../../../src/core/reports/words.js';
import type { Launch } from '../../../src/core/view/launch.js';
import { problemToWire } from '../../../src/wire/convert-report.js';
import { kindsIn } from './kinds.js';
import { PROBLEMS } from './problem-samples.js';

const upTo = (last: number): number[] => Array.from({ length: last }, (_, at) => at + 1);
const MEMBERS: Members = new Map(upTo(16).map((one) => [one, { address: `db${one}:7401` }]));

test('every kind has a sample', () => {
  const sampled = new Set(PROBLEMS.map(({ problem }) => problem.kind));
  expect(Array.from(sampled).toSorted()).toEqual(kindsIn('problem-texts.ts'));
});

test.each(PROBLEMS)('the words and commands of $problem.kind, sample $#', ({ problem, text }) => {
  const members = ['server-unreachable', 'link-cut'].includes(problem.kind) ? MEMBERS : new Map();
  expect(problemText(problem, members)).toBe(text);
  const remedies = explain(problem, members).commands.map(([program, ...words]) =>
    commandText(program!, ...words),
  );
  expect(remedies.toSorted()).toEqual((text.match(/`[^`]+`/g) ?? []).toSorted());
});

test('no problem has an empty text', () => {
  expect(problemText(null)).toBe('');
});

describe('a server gets its address', () => {
  test('once in every text that names it, and never in a command', () => {
    for (const { problem } of PROBLEMS) {
      const text = problemText(problem, MEMBERS);
      const addresses = text.match(/db\d+:7401/g) ?? [];
      expect(addresses).toEqual(Array.from(new Set(addresses)));
      const named = text.replaceAll(/`[^`]+`/g, '').matchAll(/\bservers? (\d+)/g);
      for (const [, server] of named) expect(text).toContain(`db${server}:7401`);
      expect(text.match(/`[^`]+`/g)?.join() ?? '').not.toContain(':7401');
    }
  });

  test('at its first mention', () => {
    const lag = { reporter: 1, lagMs: 80, othersMs: 2, buckets: 0, probationMs: 30_000 };
    expect(problemText({ kind: 'server-slow', server: 2, peer: 1, ...lag }, MEMBERS)).toMatch(
      /^server 2 \(db2:7401\) is slow: server 1 \(db1:7401\) waited .*; servers 2 and 1 cannot/,
    );
  });

  test('only if it is among the first 8 of the text', () => {
    const first = upTo(8).map((one) => `${one} (db${one}:7401)`);
    expect(problemText({ kind: 'awaits-slow', servers: upTo(10) }, MEMBERS)).toBe(
      `servers are slow: ${first.join(', ')}, 9, 10`,
    );
  });

  test('only if the view has it', () => {
    expect(problemText({ kind: 'awaits-slow', servers: [99, 1] }, MEMBERS)).toBe(
      'servers are slow: 99, 1 (db1:7401)',
    );
  });
});

test.each([
  [5, 'servers 1, 2, 3, 4, 5'],
  [6, 'servers 1, 2, 3, 4, 5 and 1 more'],
  [16, 'servers 1, 2, 3, 4, 5 and 11 more'],
])('a list of %d servers names the lowest 5, and counts the others', (count, named) => {
  const problem = {
    kind: 'log-unverified',
    server: 99,
    servers: upTo(count).toReversed(),
  } as const;
  expect(explain(problem, new Map()).detail).toBe(`start ${named}`);
  expect(problemToWire(problem, new Map()).facts?.servers).toEqual([99, ...problem.servers]);
});

describe('a remedy is a list of arguments, which only its words quote', () => {
  const launched = (launch: Launch): Members => new Map([[1, { address: 'db1:7401', launch }]]);
  const SILENT = { kind: 'server-silent', server: 1 } as const;

  test('for a server that is to start again', () => {
    const launch = { dataDir: "/kvs user's", options: ['--zone=$(a); `b`'], host: 'my host' };
    expect(explain(SILENT, launched(launch))).toMatchObject({
      commands: [['kvs-server', '--zone=$(a); `b`', "--data-dir=/kvs user's"]],
      steps: [
        String.raw`start it again on 'my host': ` +
          "`kvs-server '--zone=$(a); '$'\\x60''b'$'\\x60''' '--data-dir=/kvs user'\\''s'`",
      ],
    });
  });

  test.each([
    [['--insecure'], "start it again on its machine: `kvs-server --insecure '--data-dir=/a b'`", 1],
    [[], "start its service or container again, with the data in '/a b'", 0],
  ])('for a server with the options %j and no host name', (options, step, remedies) => {
    const { steps, commands } = explain(SILENT, launched({ dataDir: '/a b', options }));
    expect([steps, commands.length]).toEqual([[step], remedies]);
  });

  test('for a new server, which shares the way to the cluster and no directory', () => {
    const options = ['--leader=a:1', '--listen=b:2', '--certs-dir=/my certs'];
    const members = launched({ dataDir: '/data/kvs-server-2', options });
    expect(explain({ kind: 'shard-empty', shard: 1 }, members).commands).toEqual([
      ['kvs-server', '--leader=a:1', '--certs-dir=/my certs', '--data-dir=kvs-server-3'],
    ]);
  });

  test('for kept writes', () => {
    const members = launched({ dataDir: '/a b', options: [] });
    const { steps, commands } = explain({ kind: 'writes-missing', server: 1, buckets: 2 }, members);
    expect(commands).toEqual([
      ['kvs-server', '--data-dir', '/a b', '--extract', 'kept'],
      ['kvs-client', 'server', 'resume', '1', '--accept-data-loss'],
    ]);
    expect(steps[0]).toContain("`kvs-server --data-dir '/a b' --extract kept`");
  });
});

describe('the log follows a problem by its identity, and repeats it for another cause:', () => {
  const sampleOf = (kind: Problem['kind']): Problem =>
    PROBLEMS.find(({ problem }) => problem.kind === kind)!.problem;

  test.each<[Problem['kind'], object, 'nothing' | 'cause' | 'identity']>([
    ['server-missing', { silentMs: 9000, replacedInMs: 1 }, 'nothing'],
    ['server-missing', { replacedInMs: Infinity }, 'cause'],
    ['server-missing', { removal: 'buckets' }, 'cause'],
    ['server-missing', { server: 4 }, 'identity'],
    ['server-missing', { kind: 'tombstones-held' }, 'identity'],
    ['buckets-read-only', { buckets: 8 }, 'nothing'],
    ['buckets-read-only', { servers: [2] }, 'cause'],
    ['buckets-read-only', { servers: [3, 4] }, 'cause'],
    ['commits-stalled', { ids: [9], stalledMs: 1 }, 'nothing'],
    ['loss-irreparable', { lost: 1, bytes: 1, disks: [] }, 'nothing'],
    ['server-slow', { lagMs: 900 }, 'nothing'],
    ['server-slow', { buckets: 16 }, 'cause'],
    ['server-slow', { starved: 2 }, 'cause'],
    ['move-stalled', { obstacle: { kind: 'awaits-joins' } }, 'cause'],
    ['link-cut', { peer: 3 }, 'identity'],
    ['records-damaged', { bucket: 6 }, 'identity'],
    ['quota', { bytes: 1 }, 'nothing'],
    ['quota', { isFull: true }, 'identity'],
    ['quota', { namespace: 'other' }, 'identity'],
    ['shared-resource', { percent: 100 }, 'nothing'],
    ['shared-resource', { user: 'ann' }, 'identity'],
    ['shared-resource', { name: 'locks' }, 'identity'],
    ['copies-in-domain', { domain: 'machine' }, 'identity'],
    ['copies-in-domain', { loss: 'writes' }, 'identity'],
    ['certificate-ends', { hasEnded: true }, 'cause'],
    ['certificate-ends', { isCa: true }, 'identity'],
  ])('%s with %j changes: %s', (kind, facts, change) => {
    const [before, after] = [sampleOf(kind), { ...sampleOf(kind), ...facts }];
    const hasNewCause = causeOf(before) !== causeOf(after);
    const isAnother = identityOf(before) !== identityOf(after);
    expect(isAnother ? 'identity' : hasNewCause ? 'cause' : 'nothing').toBe(change);
  });
});
