// Users, their permissions and tokens, and the certificates of servers.
import { describe, expect, test } from '@jest/globals';

import { LIMITS } from '../../../src/core/common/limits.js';
import { Right, tokenIdOf, type User } from '../../../src/core/view/access.js';
import { keyIn, Mode } from '../../../src/core/view/namespace.js';
import type { View } from '../../../src/core/view/view.js';
import type {
  PermissionChange,
  UserCommands,
} from '../../../src/core/view-leader/commands/user-commands.js';
import { ViewRecovery } from '../../../src/core/view-leader/view-recovery.js';
import { WRONG_CERTIFICATE } from '../../../src/core/view-leader/registration.js';
import { founded, type LeaderHarness } from '../leader-harness.js';

const HASH = 'ab'.repeat(32);
const OTHER = 'cd'.repeat(32);
const DONE = { ok: true };

function access(more: Partial<PermissionChange> = {}): PermissionChange {
  return { admin: false, namespace: '', prefix: '', read: true, write: false, ...more };
}

/** Carries out a command, and publishes the view. */
function run(
  harness: LeaderHarness,
  command: (users: UserCommands) => ReturnType<UserCommands['grant']>,
): { readonly answer: unknown; readonly users: View['users']; readonly isNewEpoch: boolean } {
  const { epoch } = harness.view;
  const answer = command(harness.leader.users);
  harness.leader.flush(harness.now, harness.now, harness);
  const { users } = harness.view;
  return { answer, users, isNewEpoch: harness.view.epoch > epoch };
}

describe('permissions', () => {
  test('are granted, and revoked as they were granted', () => {
    const harness = founded(1);
    const both = access({ prefix: 'a/', write: true });
    const granted = run(harness, (users) => users.grant('ann', both));
    expect(granted.answer).toEqual(DONE);
    expect(granted.users.get('ann')?.grants).toEqual([
      { namespace: 0, prefix: 'a/', right: Right.Read },
      { namespace: 0, prefix: 'a/', right: Right.Write },
    ]);
    const again = run(harness, (users) => users.grant('ann', both));
    expect(again).toMatchObject({ answer: DONE, isNewEpoch: false });
    for (const prefix of ['', 'a', 'a/b']) {
      const wrong = run(harness, (users) => users.revoke('ann', access({ prefix })));
      expect(wrong).toMatchObject({ answer: { code: 'NOT_FOUND' }, isNewEpoch: false });
    }
    const less = run(harness, (users) => users.revoke('ann', access({ prefix: 'a/' })));
    expect(less.users.get('ann')?.grants).toHaveLength(1);
    const left = access({ prefix: 'a/', read: false, write: true });
    // Nothing is left of the user.
    expect(run(harness, (users) => users.revoke('ann', left)).users.size).toBe(0);
  });

  test('end with their namespace', () => {
    const harness = founded(1);
    harness.leader.namespaces.create('carts', Mode.Strong, 0, 0);
    const { leader } = harness;
    expect(leader.users.grant('ann', access({ namespace: 'cart' }))).toMatchObject({
      code: 'NOT_FOUND',
    });
    leader.users.grant('ann', access({ namespace: 'carts' }));
    leader.users.grant('bob', access({ namespace: 'carts' }));
    const { users } = run(harness, (all) => all.grant('bob', access()));
    expect(users.get('ann')?.grants).toEqual([{ namespace: 1, prefix: '', right: Right.Read }]);
    leader.namespaces.delete('carts');
    leader.flush(harness.now, harness.now, harness);
    expect(Array.from(harness.view.users.keys())).toEqual(['bob']);
    expect(harness.view.users.get('bob')?.grants).toHaveLength(1);
  });

  test('of administrators include everything, and root has them always', () => {
    const harness = founded(1);
    const admin = access({ admin: true, read: false });
    const { users } = run(harness, (all) => all.grant('ann', admin));
    expect(users.get('ann')).toMatchObject({ isAdmin: true, grants: [] });
    expect(run(harness, (all) => all.revoke('ann', admin)).users.size).toBe(0);
    const { users: commands } = harness.leader;
    expect(commands.revoke('ann', admin)).toMatchObject({ code: 'NOT_FOUND' });
    expect(commands.grant('root', admin)).toMatchObject({ code: 'ALWAYS_ADMIN' });
    expect(commands.revoke('root', admin)).toMatchObject({ code: 'ALWAYS_ADMIN' });
  });

  test('have bounds', () => {
    const { leader } = founded(1);
    const { users } = leader;
    for (const name of ['', 'a b', 'ä', 'a'.repeat(65)]) {
      expect(users.grant(name, access())).toMatchObject({ code: 'INVALID' });
      expect(users.createToken(name, HASH, 0, 0)).toMatchObject({ code: 'INVALID' });
    }
    expect(users.grant('ann', access({ read: false }))).toMatchObject({ code: 'NO_RIGHT' });
    const long = 'a'.repeat(LIMITS.grantPrefixBytes + 1);
    expect(users.grant('ann', access({ prefix: long }))).toMatchObject({ code: 'INVALID' });
    for (let at = 0; at < LIMITS.grants; at += 1) {
      expect(users.grant('ann', access({ prefix: `${at}` }))).toEqual(DONE);
    }
    expect(users.grant('ann', access({ prefix: 'one more' }))).toMatchObject({ code: 'TOO_MANY' });
    for (let at = 1; at < LIMITS.users; at += 1) users.grant(`user-${at}`, access());
    expect(users.grant('one-more', access())).toMatchObject({ code: 'TOO_MANY' });
    expect(users.grant('user-1', access({ prefix: 'a' }))).toEqual(DONE);
  });

  test('fit into a message together', () => {
    const { leader } = founded(1);
    const grants = Array.from({ length: LIMITS.grants }, (_, at) => {
      const prefix = `${at}`.padEnd(LIMITS.grantPrefixBytes);
      return { namespace: 0, prefix, right: Right.Read };
    });
    const users = Array.from({ length: 154 }, (_, at): [string, User] => {
      return [`user-${at}`, { name: `user-${at}`, isAdmin: false, grants, tokens: [] }];
    });
    leader['draft'].setUsers(new Map(users), '');
    const [first = access()] = grants.map(({ prefix }) => access({ prefix }));
    for (const name of ['ann', 'bob']) {
      for (const { prefix } of grants.slice(0, 30)) leader.users.grant(name, access({ prefix }));
    }
    expect(leader.users.grant('cid', first)).toMatchObject({ code: 'TOO_MANY' });
    expect(leader.users.revoke('user-1', first)).toEqual(DONE);
  });
});

test('the users of a backup are added all or none, and take nothing away', () => {
  const harness = founded(1);
  run(harness, (users) => users.createToken('ann', HASH, 0, 0));
  const grant = { namespace: 0, prefix: 'a/', right: Right.Read };
  const token = { hash: OTHER, expiresMs: 0 };
  const ann: User = { name: 'ann', isAdmin: false, grants: [grant], tokens: [token], bound: 'one' };
  const bob = { ...ann, name: 'bob', grants: [{ ...grant, namespace: 9 }] };
  const refused = run(harness, (users) => users.restore([ann, bob], false));
  expect(refused).toMatchObject({ answer: { code: 'NOT_FOUND' }, isNewEpoch: false });
  const tokens = [token, { hash: HASH, expiresMs: 0 }];
  for (const [bound, replaces, expected] of [
    ['one', false, 'one'],
    ['two', false, 'one'],
    ['two', true, 'two'],
  ] as const) {
    const { users } = run(harness, (all) => all.restore([{ ...ann, bound }], replaces));
    expect(users.get('ann')).toEqual({ ...ann, tokens, bound: expected });
  }
});

describe('a token', () => {
  test('overlaps with its successor, and ends alone or with all others', () => {
    const harness = founded(1);
    harness.leader.users.grant('ann', access());
    const made = run(harness, (users) => users.createToken('ann', HASH, 5000, 1000));
    expect(made.users.get('ann')?.tokens).toEqual([{ hash: HASH, expiresMs: 5000 }]);
    // The client may repeat the command.
    const repeated = run(harness, (users) => users.createToken('ann', HASH, 5000, 1000));
    expect(repeated).toMatchObject({ answer: DONE, isNewEpoch: false });
    const both = run(harness, (users) => users.createToken('ann', OTHER, 0, 4999));
    expect(both.users.get('ann')?.tokens).toMatchObject([{ hash: HASH }, { hash: OTHER }]);
    const { users } = harness.leader;
    expect(users.revokeToken('ann', '')).toMatchObject({ code: 'NOT_FOUND' });
    const one = run(harness, (all) => all.revokeToken('ann', tokenIdOf(HASH)));
    expect(one.users.get('ann')?.tokens).toMatchObject([{ hash: OTHER }]);
    users.createToken('ann', HASH, 0, 0);
    const ended = run(harness, (all) => all.revokeToken('ann', null));
    expect(ended.users.get('ann')).toMatchObject({ tokens: [], grants: [{ prefix: '' }] });
    expect(users.revokeToken('ann', null)).toMatchObject({ code: 'NOT_FOUND' });
    expect(users.createToken('ann', HASH, 1000, 1000)).toMatchObject({ code: 'INVALID' });
  });

  test('is refused beyond the limit, toward which expired ones do not count', () => {
    const { users } = founded(1).leader;
    for (let at = 0; at < LIMITS.tokens; at += 1) {
      expect(users.createToken('ann', `${at}`.padEnd(64, 'f'), 5000, 0)).toEqual(DONE);
    }
    expect(users.createToken('ann', HASH, 0, 4999)).toMatchObject({ code: 'TOO_MANY' });
    expect(users.createToken('ann', HASH, 0, 5000)).toEqual(DONE);
    expect(users.all.get('ann')?.tokens).toHaveLength(1);
  });

  test('may exist before the permissions, and goes with its user', () => {
    const harness = founded(1);
    const made = run(harness, (users) => users.createToken('bob', HASH, 0, 0));
    expect(made.users.get('bob')).toMatchObject({ grants: [], tokens: [{ hash: HASH }] });
    expect(run(harness, (users) => users.remove('bob')).users.size).toBe(0);
    expect(harness.leader.users.remove('bob')).toMatchObject({ code: 'NOT_FOUND' });
  });
});

test('a user is bound only to an ordered namespace, and stays so when that is deleted', () => {
  const { users, namespaces } = founded(1).leader;
  expect(users.bind('ann', 'store')).toMatchObject({ code: 'NOT_FOUND' });
  expect(users.bind('ann', 'default')).toMatchObject({ code: 'INVALID' });
  namespaces.create('store', Mode.Strong, 0, 0, { ms: 1000, bytes: 1000 });
  expect(users.bind('ann', 'store')).toEqual(DONE);
  namespaces.delete('store');
  expect(users.all.get('ann')?.bound).toBe('store');
  expect(users.bind('ann', '')).toEqual(DONE);
  expect(users.all.size).toBe(0);
});

test('users survive a restart of the view leader, and the loss of its view', () => {
  const harness = founded(1);
  const { users } = run(harness, (all) => all.grant('ann', access({ prefix: keyIn(0, 'a') })));
  expect(users.size).toBe(1);
  expect(harness.restart().view.users).toEqual(users);
  const recovery = new ViewRecovery(new Set());
  const { clusterId } = harness.view;
  expect(recovery.offer({ id: 'id 1', clusterId, view: harness.view })).toBe('');
  expect(recovery.result(0)?.users).toEqual(users);
});

describe('the certificate of a server', () => {
  const registrant = {
    address: 'host:1',
    zone: '',
    machine: '',
    weight: 1,
    incarnation: 2,
    start: 2,
  };
  const register = (harness: LeaderHarness, id: string, certificate: string | null) => {
    const request = { ...registrant, id, clusterId: '', epoch: 0 };
    const answer = harness.leader.registrar.register(request, certificate, harness.now);
    harness.leader.flush(harness.now, harness.now, harness);
    return answer;
  };

  test('is bound to its id from the first registration with one on', () => {
    const harness = founded(1);
    const certificate = (): unknown => harness.view.members.get(1)?.certificate;
    expect(certificate()).toBe('');
    expect(register(harness, 'id 1', 'node-a')).toMatchObject({ ok: true });
    expect(certificate()).toBe('node-a');
    const refused = register(harness, 'id 1', 'node-b');
    expect(refused).toMatchObject({ ok: false, code: WRONG_CERTIFICATE });
    expect(refused.ok ? '' : refused.message).toMatch(/node-a.*node-b; start it with/);
    // Without certificates in the cluster, nothing is checked or changed.
    expect(register(harness, 'id 1', null)).toMatchObject({ ok: true });
    expect(certificate()).toBe('node-a');
    // A machine may run several servers.
    expect(register(harness, 'id 2', 'node-a')).toMatchObject({ ok: true, ordinal: 2 });
  });
});
