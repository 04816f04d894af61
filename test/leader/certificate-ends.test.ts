import { expect, test } from '@jest/globals';

import { certificateWarnings } from '../../src/leader/certificate-ends.js';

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
  const remedy = 'create it again with `kvs-client cert create-node --force --certs-dir DIR`';
  expect(certificateWarnings(own, servers, now)).toEqual([
    `the view leader's certificate expires on 2030-01-20: ${remedy}`,
    `the certificate of server 1 expired on 2030-01-09: ${remedy}`,
  ]);
  expect(certificateWarnings(own, new Map(), now + 20 * DAY_MS)[0]).toMatch(/^the CA .*2030-02-19/);
});
