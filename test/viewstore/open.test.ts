import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { inspect } from 'node:util';

import { expect, test } from '@jest/globals';

import { openViewStore, type ViewStoreOptions } from '../../src/viewstore/open.js';
import { temporaryDirectory } from '../e2e/support.js';

const SECRET = 'hunter2';

async function expectRefusal(url: string, options: ViewStoreOptions, text: string): Promise<void> {
  const error: unknown = await openViewStore(url, { env: {}, ...options }).catch((cause) => cause);
  expect(error).toMatchObject({ message: expect.stringContaining(text), retryable: false });
  expect(inspect(error)).not.toContain(SECRET);
}

test.each([
  `etcd://user:${SECRET}@a:2379/name`,
  `etcd://a/name?password=${SECRET}`,
  'etcd://a:2379',
  'etcd:///name',
  'kubernetes://name',
  'kubernetes://team/../name',
  'consul://a/name',
])('the URL %s is refused, and not repeated', async (url) => {
  await expectRefusal(url, {}, 'malformed');
});

test.each([
  [{ cert: 'a.crt' }, 'only one of --etcd-cert and --etcd-key'],
  [{ cacert: '/absent/ca.crt' }, 'cannot read /absent/ca.crt'],
  [{ user: 'kvs' }, 'no password'],
  [{ user: `kvs:${SECRET}` }, 'no password'],
  [{ passwordFile: 'password' }, 'without a user'],
])('the options %j of etcd are refused at the start', async (etcd, text) => {
  await expectRefusal('etcd://a,b:1,[::1]/name', { etcd }, text);
});

const withUser = (user: string): string => `current-context: a
contexts: [{name: a, context: {cluster: a, user: a}}]
clusters: [{name: a, cluster: {server: "https://a"}}]
users: [{name: a, user: ${user}}]`;

test.each([
  ['not a valid kubeconfig', withUser(`{token: "${SECRET}`)],
  ['not a valid kubeconfig', 'current-context: a\ncontexts: 1'],
  ['has no context', ''],
  ['"auth-provider" in a kubeconfig', withUser('{auth-provider: {name: oidc}}')],
  ['returned no credentials', withUser(`{exec: {command: echo, args: [${SECRET}]}}`)],
  ['ENOENT', withUser('{exec: {command: ./absent}}')],
])('a kubeconfig is refused without its secrets: %s', async (text, content) => {
  const kubeconfig = join(temporaryDirectory(), 'config');
  writeFileSync(kubeconfig, content);
  await expectRefusal('kubernetes://team/name', { kubernetes: { kubeconfig } }, text);
});
