// S3: a cluster with certificates uses no etcd in which a stranger could write itself a token.
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { afterAll, beforeAll, expect, jest, test } from '@jest/globals';

import { createClient, createCluster, createNode } from '../../../src/cli/files/certs-directory.js';
import { EtcdCluster, type EtcdOptions } from '../../../src/tools/harness/etcd-cluster.js';
import { waitFor } from '../../../src/tools/harness/local-cluster.js';
import { freePorts } from '../../../src/tools/harness/spawned.js';
import { EtcdConnection } from '../../../src/viewstore/etcd-connection.js';
import type { ViewStore } from '../../../src/viewstore/port.js';
import { bytesOf, inTime } from '../../viewstore/contract.js';
import { afterTest, newCluster, temporaryDirectory } from '../support.js';
import { describeWith, expectProblem, open } from './shared.js';

jest.setTimeout(120_000);

const HERE = '127.0.0.1';
const ANONYMOUS = /^VIEW_STORE_INSECURE .* admits callers without credentials/;
const OWN_CA = /^VIEW_STORE_INSECURE .* admits the certificates of the cluster's own CA/;

const without = (flags: RegExp) => (command: readonly string[]) =>
  command.filter((word) => !flags.test(word));
const anonymous = without(/^--(?:client-cert-auth|trusted-ca-file)/);

/** Returns the first outcome of a read that is not a temporary failure. */
async function verdictOf(store: ViewStore): Promise<string> {
  let verdict = '';
  await waitFor('a verdict', 60_000, async () => {
    verdict = await store.read(inTime()).then(
      () => 'used',
      ({ code, message }) => `${code} ${message}`,
    );
    return !verdict.startsWith('VIEW_STORE_UNAVAILABLE');
  });
  return verdict;
}

const becomes = (store: ViewStore, wanted: RegExp) =>
  waitFor(String(wanted), 60_000, async () => wanted.test(await verdictOf(store)));

describeWith('etcd', 'etcdctl')('the etcd of a cluster with certificates', () => {
  let [root, certsDir, ofHarness] = ['', '', ''];
  beforeAll(async () => {
    root = mkdtempSync(join(tmpdir(), 'kvs-strangers-'));
    [certsDir, ofHarness] = [join(root, HERE), join(root, 'etcd-ca')];
    await createCluster([[HERE]], root);
    await createNode([HERE], ofHarness);
    await createClient('root', ofHarness);
  });
  afterAll(() => rmSync(root, { recursive: true }));

  /** Starts etcd with the files of `create-cluster`, unless `edit` changes that. */
  async function start(edit?: EtcdOptions['edit'], members = 1): Promise<EtcdCluster> {
    const flags = ['--', '--peer-'].flatMap((side) => [
      `${side}cert-file=${certsDir}/etcd.crt`,
      `${side}key-file=${certsDir}/etcd.key`,
      `${side}trusted-ca-file=${certsDir}/etcd-ca.crt`,
      `${side}client-cert-auth`,
    ]);
    const etcd = await EtcdCluster.start({
      directory: temporaryDirectory(),
      certsDir: ofHarness,
      members,
      flags,
      edit: (usual, index) => {
        const command = usual.map((word) => word.replaceAll('http:', 'https:'));
        return edit?.(command, index) ?? command;
      },
    });
    afterTest(() => etcd.stop());
    return etcd;
  }

  test('the files of create-cluster need no options, also with a member down', async () => {
    const etcd = await start(undefined, 3);
    await etcd.members[0]!.stop();
    expect(await verdictOf(await open(etcd.url(), { certsDir }))).toBe('used');
  });

  test('one that does not ask for our certificate is refused, unless the operator accepts it', async () => {
    const url = (await start(anonymous)).url();
    const store = await open(url, { certsDir });
    expect(await verdictOf(store)).toMatch(ANONYMOUS);
    await expectProblem(store.write(null, bytesOf('a'), inTime()), 'INSECURE');
    const options = ['--view-store', url, '--certs-dir', certsDir];
    await expect(newCluster(undefined, options).start(0)).rejects.toThrow(/VIEW_STORE_INSECURE/);
    const accepted = await open(url, { certsDir, insecureViewStore: true });
    expect(await accepted.read(inTime())).toBeNull();
  });

  test('one open member is enough, also if --view-store does not list it', async () => {
    const etcd = await start((command, index) => (index === 1 ? anonymous(command) : command), 2);
    for (const url of [etcd.url(), `etcd://${etcd.members[0]!.address}/kvs`]) {
      expect(await verdictOf(await open(url, { certsDir }))).toMatch(ANONYMOUS);
    }
  });

  test('a second port without TLS, and open peer ports, are found', async () => {
    const plain = `,http://${HERE}:${(await freePorts(1))[0]}`;
    const edits: [EtcdOptions['edit'], RegExp][] = [
      [
        (all) => all.map((word) => (word.includes('-client-urls=') ? word + plain : word)),
        ANONYMOUS,
      ],
      [without(/^--peer-(?:client-cert-auth|trusted-ca-file)/), ANONYMOUS],
      [(all) => [...all, `--peer-trusted-ca-file=${certsDir}/ca.crt`], OWN_CA],
      // Only advertised: no process connects to it.
      [
        (all) =>
          all.map((word) => word.replace(/^(--initial-.*)https:..[\d.]+/, '$1http://192.0.2.1')),
        ANONYMOUS,
      ],
    ];
    for (const [edit, wanted] of edits) {
      const etcd = await start(edit);
      expect(await verdictOf(await open(etcd.url(), { certsDir }))).toMatch(wanted);
      await etcd.stop();
    }
  });

  test('one that is down at the start, or restarts, is tried before its first answer counts', async () => {
    let isOpen = false;
    const etcd = await start((command) => (isOpen ? anonymous(command) : command));
    await etcd.stop();
    const store = await open(etcd.url(), { certsDir });
    await expectProblem(store.read(inTime()), 'UNAVAILABLE');
    for (isOpen of [true, false, true]) {
      etcd.members[0]!.start();
      expect(await verdictOf(store)).toMatch(isOpen ? ANONYMOUS : 'used');
      await etcd.stop();
    }
  });

  test("one that trusts the cluster's CA is used only while it has users", async () => {
    const own = { directory: temporaryDirectory(), members: 1, certsDir: ofHarness };
    const etcd = await EtcdCluster.start(own);
    afterTest(() => etcd.stop());
    const [cacert, cert, key] = ['ca.crt', 'node.crt', 'node.key'].map((name) =>
      join(ofHarness, name),
    );
    const store = await open(etcd.url(), { certsDir: ofHarness, etcd: { cacert, cert, key } });
    expect(await verdictOf(store)).toMatch(OWN_CA);
    for (const user of ['root', HERE]) {
      await etcd.control('user', 'add', user, '--no-password');
      await etcd.control('user', 'grant-role', user, 'root');
    }
    await etcd.control('auth', 'enable');
    await becomes(store, /^used/);
    await etcd.control('auth', 'disable');
    await becomes(store, OWN_CA);
  });

  test('one that denies its member list is used with one warning', async () => {
    const { call } = EtcdConnection.prototype;
    const spy = jest.spyOn(EtcdConnection.prototype, 'call');
    afterTest(() => spy.mockRestore());
    // Only some releases of etcd deny it to users other than root.
    spy.mockImplementation(function (this: EtcdConnection, ...args) {
      if (!args[1].path.endsWith('/MemberList')) return call.apply(this, args);
      return Promise.reject(Object.assign(new Error('denied'), { problem: 'DENIED' }));
    });
    const warn = jest.fn();
    const store = await open((await start()).url(), { certsDir, warn });
    expect(await verdictOf(store)).toBe('used');
    expect(warn.mock.calls).toEqual([[expect.stringContaining('denies its member list')]]);
  });

  test('a password over TLS counts only once etcd requires it', async () => {
    const etcd = await start((command) => [...anonymous(command), '--bcrypt-cost=4']);
    const store = await open(etcd.url(), { certsDir, env: { ETCDCTL_USER: 'root:secret' } });
    expect(await verdictOf(store)).toMatch(ANONYMOUS);
    for (const command of ['user add root:secret', 'user grant-role root root', 'auth enable']) {
      await etcd.control(...command.split(' '));
    }
    await becomes(store, /^used/);
  });
});
