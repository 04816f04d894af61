// Servers carry out only what the client of an operation may do, wherever it enters.
import { describe, expect, test } from '@jest/globals';

import { Code } from '../../../src/core/common/codes.js';
import type { Result } from '../../../src/core/common/operation.js';
import { NO_CONTEXT } from '../../../src/core/common/session-context.js';
import { Right, type User, type Users } from '../../../src/core/view/access.js';
import { keyIn, Mode } from '../../../src/core/view/namespace.js';
import { Carts, Session } from '../causal/carts.js';
import { threeServers } from '../cluster.js';
import { as } from '../users.js';
import { rowOf, viewOf } from '../views.js';

function reader(name: string, prefix: string): [string, User] {
  const grants = [{ namespace: 0, prefix, right: Right.Read }];
  return [name, { name, isAdmin: false, grants, tokens: [] }];
}

function viewWith(epoch: number, users: Users) {
  const servers = [1, 2, 3];
  return { ...viewOf(epoch, rowOf(1, servers), servers), users };
}

function keysOf(result: Result | undefined): string[] | undefined {
  return result?.records.map(({ key }) => key);
}

describe('an operation', () => {
  test('is refused without the right for it, at every server', () => {
    const cluster = threeServers();
    cluster.adopt(viewWith(2, new Map([reader('ann', 'a')])));
    expect(cluster.run(1, cluster.set('a', 'x'))).toMatchObject({ code: Code.Ok });
    // Server 2 forwards it with the name of the client.
    for (const server of [1, 2]) {
      const read = cluster.run(server, as('ann', cluster.get('a')));
      expect(read).toMatchObject({ code: Code.Ok, found: true });
      const refused = { code: Code.NotAllowed, found: false, value: null, epoch: 2 };
      expect(cluster.run(server, as('ann', cluster.get('b')))).toMatchObject(refused);
      expect(cluster.run(server, as('bob', cluster.get('a')))).toMatchObject(refused);
      const write = cluster.run(server, as('ann', cluster.set('a', 'y')));
      expect(write).toMatchObject({ ...refused, detail: 'ann may not write the key "a"' });
      expect(cluster.run(server, as('root', cluster.set('a', 'x')))).toMatchObject({ code: 1 });
    }
  });

  test('in a deleted namespace is refused for that, not for the permission that ended', () => {
    const cluster = threeServers();
    const settings = { mode: Mode.Strong, ttlMs: 0, replicas: 0, pool: 0 };
    const namespaces = new Map([[1, { number: 1, name: 'gone', ...settings, deleted: true }]]);
    cluster.adopt({ ...viewWith(2, new Map([reader('ann', 'a')])), namespaces });
    const read = as('ann', cluster.get(keyIn(1, 'a')), { context: NO_CONTEXT });
    expect(cluster.run(1, read)).toMatchObject({ code: Code.WrongNamespace });
  });

  test('that a server forwards is judged by the next one, too', () => {
    const cluster = threeServers();
    const [newer, older] = [viewWith(3, new Map()), viewWith(2, new Map([reader('ann', 'a')]))];
    cluster.adopt(older);
    cluster.adopt(newer, [1]);
    const read = as('ann', cluster.get('a'));
    expect(cluster.run(2, read)).toMatchObject({ code: Code.NotAllowed, epoch: 3 });
  });

  test('is refused from the view on that revokes the right', () => {
    const cluster = threeServers();
    cluster.adopt(viewWith(2, new Map([reader('ann', '')])));
    expect(cluster.run(1, as('ann', cluster.get('a')))).toMatchObject({ code: Code.Ok });
    cluster.adopt(viewWith(3, new Map()));
    expect(cluster.run(1, as('ann', cluster.get('a')))).toMatchObject({ code: Code.NotAllowed });
  });
});

describe('a scan with a prefix', () => {
  test('returns only its records, and ends after them', () => {
    const cluster = threeServers();
    for (const key of ['a', 'b', 'b\xff\xff', 'bc', 'c']) cluster.run(1, cluster.set(key, 'x'));
    cluster.adopt(viewWith(2, new Map([reader('ann', 'b')])));
    const scan = (key: string, limit: number, prefix: string): Result | undefined =>
      cluster.run(1, as('ann', cluster.scan(0, key), { limit, prefix }));
    const whole = scan('', 100, 'b');
    expect(keysOf(whole)).toEqual(['b', 'bc', 'b\xff\xff']);
    expect(whole?.more).toBe(false);
    // A page without any such record would end the scan of a client.
    expect(keysOf(scan('', 1, 'b'))).toEqual(['b']);
    expect(keysOf(scan('b', 1, 'b'))).toEqual(['bc']);
    expect(scan('bd', 100, 'bd')).toMatchObject({ records: [], more: false });
    expect(scan('', 100, '')).toMatchObject({ code: Code.NotAllowed });
    expect(scan('', 100, 'a')).toMatchObject({ code: Code.NotAllowed });
  });

  test('does the same in a causal namespace', () => {
    const carts = new Carts([1, 2, 3]);
    const session = new Session(carts, 'writer');
    for (const key of ['a', 'b', 'bc', 'c']) session.set(1, key, 'x');
    const scan = (after: string, limit: number): Result | undefined => {
      const { cluster } = carts;
      const prefix = keyIn(1, 'b');
      const more = { key: keyIn(1, after), limit, prefix, context: NO_CONTEXT };
      return cluster.run(1, as('', cluster.scan(0), more));
    };
    const whole = scan('', 100);
    expect(keysOf(whole)).toEqual([keyIn(1, 'b'), keyIn(1, 'bc')]);
    expect(whole?.more).toBe(false);
    expect(keysOf(scan('', 1))).toEqual([keyIn(1, 'b')]);
    expect(keysOf(scan('b', 1))).toEqual([keyIn(1, 'bc')]);
  });
});
