// The logs of a cluster as an operator reads them: "Logs" in docs/monitoring.md.
import { readFileSync } from 'node:fs';
import { join } from 'node:path';

import { expect, jest, test } from '@jest/globals';

import { DEFAULT_BUCKETS } from '../../../src/core/common/limits.js';
import { BUILD } from '../../../src/core/common/build.js';
import type { EpochEvent } from '../../../src/core/reports/epoch-event.js';
import { reasonOf } from '../../../src/core/reports/event-texts.js';
import { type Daemon, waitFor } from '../../../src/tools/harness/local-cluster.js';
import { membersOf, ordinalAt, summaryPatternOf } from '../../support/reports.js';
import { newCluster, temporaryDirectory } from '../support.js';

jest.setTimeout(300_000);

/** Returns the lines of a daemon as `level message`. */
function linesOf({ directory }: Daemon): string[] {
  const lines = readFileSync(join(directory, 'log'), 'utf8').split('\n');
  return lines.flatMap((line) => /^\S+Z (\w+) \S+ (.*)/.exec(line)?.slice(1).join(' ') ?? []);
}

/** Waits for a line after those that the daemon has logged so far, while `cause` runs. */
async function logs(
  daemon: Daemon,
  pattern: string,
  cause: () => Promise<unknown>,
): Promise<string> {
  const { length } = linesOf(daemon);
  await cause();
  const found = (): string | undefined =>
    linesOf(daemon)
      .slice(length)
      .find((line) => line.match(pattern));
  await waitFor(pattern, 60_000, () => found() !== undefined).catch((error: Error) => {
    throw new Error(`${error.message}\n${daemon.logTail()}`);
  });
  return found()!;
}

async function start(server: Daemon): Promise<void> {
  server.spawn(['--listen', server.lastPorts!.listen]);
  await server.ready();
}

test('the logs tell a start, a clean stop, a crash and a lost view leader apart', async () => {
  // A stall of the test machine must not add a warning to the logs, which are the subject.
  const cluster = newCluster(temporaryDirectory(), ['--down-after', '10s']);
  const { leader, servers } = cluster;
  const inSync = () =>
    cluster.waitForStatus('all copies', 60_000, ({ underReplicated, viewChange, members }) => {
      const isHere = members.every(({ member, buckets }) => member?.state === 1 && buckets > 0);
      return isHere && underReplicated === 0 && viewChange?.phase === 'idle';
    });

  // A start, a join and a rolling restart.
  await cluster.start(2);
  await cluster.settled(2);
  await cluster.addServer();
  await cluster.settled(3);
  const [first, second] = servers as [Daemon, Daemon];
  const whole = await cluster.status();
  const addresses = membersOf(whole);
  const ordinalOf = (server: Daemon): number => ordinalAt(whole, server.lastPorts!.listen);
  const logged = (event: EpochEvent): string => RegExp.escape(reasonOf([event], addresses));
  for (const server of [first, second]) {
    const who = { server: ordinalOf(server) };
    await logs(leader, `^info ${logged({ kind: 'server-stopped', ...who })}`, () => server.stop());
    expect(linesOf(server).at(-1)).toBe('info stopped cleanly');
    await logs(leader, `^info ${logged({ kind: 'server-back', ...who })}`, () => start(server));
    await inSync();
  }
  await leader.stop();
  await logs(first, '^info resolved: registered with', () => cluster.restartLeader(leader));
  await cluster.waitForStatus('all heartbeats', 60_000, ({ members }) => {
    return members.every(({ disk }) => disk !== undefined);
  });
  for (const daemon of cluster.daemons) {
    expect(linesOf(daemon)[0]).toContain(`info kvs ${BUILD.name} starts`);
    // On a very slow machine, a step may last long enough for a warning.
    const isNews = (line: string): boolean =>
      !line.startsWith('info') && !/seconds=\d\d/.test(line);
    expect(linesOf(daemon).filter(isNews)).toEqual([]);
  }

  // A crash, and then an outage.
  const crash = { server: ordinalOf(first), cause: 'crashed', silentMs: 0 } as const;
  await logs(leader, `^warn ${logged({ kind: 'server-down', ...crash })}`, () => first.kill());
  expect((await cluster.status()).problems).toContainEqual(
    expect.objectContaining({
      facts: expect.objectContaining({ kind: 'server-missing', servers: [crash.server] }),
      summary: expect.stringContaining(first.lastPorts!.listen),
    }),
  );
  const readOnly = summaryPatternOf({
    kind: 'buckets-read-only',
    buckets: DEFAULT_BUCKETS,
    servers: [],
    copies: 1,
    isCopying: false,
    replacedInMs: Infinity,
    degradedInMs: Infinity,
  });
  const outage = await logs(leader, `^error ${readOnly}`, () => second.kill());
  const number = /problem=\d+/.exec(outage)![0];
  await logs(leader, `^info resolved .* ${number} `, () => Promise.all([first, second].map(start)));
  await inSync();

  // The loss of the view leader.
  await logs(first, `^warn waiting for the view leader at ${leader.listen}`, () => leader.kill());
  await logs(first, '^info resolved: registered with', () => cluster.restartLeader(leader));
  expect(await cluster.stopAll()).toEqual([]);
  for (const daemon of cluster.daemons) expect(linesOf(daemon).at(-1)).toBe('info stopped cleanly');
});
