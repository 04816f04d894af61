import { expect, test } from '@jest/globals';

import { explain } from '../../src/core/reports/problem-texts.js';
import { certificateProblems } from '../../src/leader/certificate-ends.js';

const DAY_MS = 86_400_000;

test('certificates that end within 30 days, or have ended, are named with what to do', () => {
  const now = Date.parse('2030-01-10');
  const own = [
    { file: 'ca.crt', endsMs: now + 40 * DAY_MS },
    { file: 'node.crt', endsMs: now + 10 * DAY_MS },
  ];
  const servers = new Map([
    [1, now - DAY_MS],
    [2, now + 31 * DAY_MS],
  ]);
  const problems = certificateProblems(own, servers, now);
  const kind = 'certificate-ends';
  expect(problems).toEqual([
    { kind, isCa: false, hasEnded: false, day: '2030-01-20', endsMs: now + 10 * DAY_MS },
    { kind, server: 1, isCa: false, hasEnded: true, day: '2030-01-09', endsMs: now - DAY_MS },
  ]);
  const renew = ['kvs-client', 'cert', 'create-node', '--force', '--certs-dir', 'DIR'];
  expect(problems.map((one) => explain(one, new Map()).commands)).toEqual([[renew], [renew]]);
  expect(certificateProblems(own, new Map(), now + 20 * DAY_MS)[0]).toMatchObject({
    isCa: true,
    hasEnded: false,
    day: '2030-02-19',
  });
});
