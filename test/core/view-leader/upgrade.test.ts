import { readFileSync } from 'node:fs';

import { describe, expect, test } from '@jest/globals';

import { BUILD, type Build, callerProblem } from '../../../src/core/common/build.js';
import { protocolOf } from '../../../src/core/view/view.js';
import { ViewRecovery } from '../../../src/core/view-leader/view-recovery.js';
import { buildField, buildIn } from '../../../src/transport/grpc/build-field.js';
import { LeaderHarness } from '../leader-harness.js';

const OLD: Build = { name: '0.1.0', oldestProtocol: 1, newestProtocol: 1 };
const NEW: Build = { name: '0.2.0', oldestProtocol: 1, newestProtocol: 2 };
const LEADERS = [{ address: 'active:1', build: NEW }];

function clusterOf(...builds: Build[]): LeaderHarness {
  const harness = new LeaderHarness();
  builds.forEach((build, at) => harness.register(at + 1, { build }));
  harness.pass(1000);
  return harness;
}

test('the build has the version of the package', () => {
  const manifest = readFileSync(new URL('../../../package.json', import.meta.url), 'utf8');
  expect(JSON.parse(manifest)).toMatchObject({ version: BUILD.name });
});

test('a call states its build in a field to which later builds may add', () => {
  expect(buildField(NEW)).toEqual(['kvs-build', '0.2.0; protocols=1-2']);
  expect(buildIn('0.2.0; protocols=1-2; more=1')).toEqual(NEW);
  expect(['', '0.2.0', '0.2.0; protocols=1-', '<a>; protocols=1-2'].map(buildIn)).toEqual(
    Array.from({ length: 4 }, () => null),
  );
  expect(callerProblem(BUILD, BUILD.newestProtocol)).toBeNull();
});

describe('finalizing an upgrade', () => {
  test('waits for a server that is down, until it is removed', () => {
    const harness = clusterOf(NEW, NEW, NEW, OLD);
    harness.alive.delete(4);
    harness.pass(3000);
    expect(harness.leader.upgrade.finalize(LEADERS)).toMatchObject({
      code: 'UPGRADE_INCOMPLETE',
      message: expect.stringMatching(/server 4 at \S+, which is down, has kvs 0.1.0/),
    });
    const { id } = harness.view.members.get(4)!;
    expect(harness.operator.remove(id, false, false)).toMatchObject({ ok: true });
    harness.pass(1000);
    expect(harness.leader.upgrade.finalize(LEADERS)).toEqual({ ok: true, former: 1 });
    harness.pass(50);
    expect(protocolOf(harness.restart().view)).toBe(2);
  });

  test('does not wait for a server that was drained and stopped, which cannot return as it is', () => {
    const harness = clusterOf(NEW, NEW, NEW);
    harness.register(4, { build: OLD });
    const { id } = harness.view.members.get(4)!;
    expect(harness.operator.drain(id, false)).toMatchObject({ ok: true });
    harness.pass(1000);
    expect(harness.leader.upgrade.finalize(LEADERS).ok).toBe(false);
    harness.alive.delete(4);
    harness.pass(3000);
    expect(harness.leader.upgrade.finalize(LEADERS)).toEqual({ ok: true, former: 1 });
    const back = { build: OLD, incarnation: 2 };
    expect(harness.register(4, back)).toMatchObject({ code: 'INCOMPATIBLE_BUILD' });
  });

  test.each([OLD, undefined])('waits for a standby with the build %j', (build) => {
    const { leader } = clusterOf(NEW, NEW, NEW);
    const leaders = [...LEADERS, { address: 'standby:1', build }];
    expect(leader.upgrade.status(LEADERS).state).toBe('unfinalized');
    expect(leader.upgrade.status(leaders).state).toBe('mixed');
    expect(leader.upgrade.finalize(leaders)).toMatchObject({ code: 'UPGRADE_INCOMPLETE' });
  });

  test('excludes a server that goes back within the same epoch, in either order', () => {
    const [first, second] = [clusterOf(NEW, NEW, NEW), clusterOf(NEW, NEW, NEW)];
    const back = { build: OLD, incarnation: 2 };
    expect(first.leader.upgrade.finalize(LEADERS).ok).toBe(true);
    expect(first.register(1, back)).toMatchObject({ code: 'INCOMPATIBLE_BUILD' });
    expect(second.register(1, back).ok).toBe(true);
    expect(second.leader.upgrade.finalize(LEADERS).ok).toBe(false);
  });
});

test('a view leader does not recover a view whose protocol version it lacks', () => {
  const { view } = clusterOf(NEW);
  const parameters = { ...view.parameters, protocol: BUILD.newestProtocol + 1 };
  const recovery = new ViewRecovery(new Set());
  const offer = { id: view.members.get(1)!.id, clusterId: view.clusterId };
  expect(recovery.offer({ ...offer, view: { ...view, parameters } })).toContain(BUILD.name);
  expect(recovery.result(0)).toBeNull();
});
