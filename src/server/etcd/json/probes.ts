import type { CallStream } from '../../../transport/http2/stream.js';
import { CALL_BYTES, NO_MEMORY } from '../../../transport/limits.js';
import { sendText } from '../../../transport/http-answers.js';

/** What the probes ask of the server. */
export interface Checks {
  /** Returns why the server is not ready. */
  obstacles(): readonly string[];
  /** Resolves to false if the store has no primary. */
  hasLeader(): Promise<boolean>;
}

/** Resolves to why the check fails; '' if it passes. */
type Check = (checks: Checks) => string | Promise<string>;

const passes: Check = () => '';
const isReady: Check = (checks) => checks.obstacles().join('; ');
const hasLeader: Check = async (checks) => ((await checks.hasLeader()) ? '' : 'RAFT NO LEADER');

/**
 * etcd's checks by their names. A server that answers is alive, because a restart would remove none
 * of its obstacles. kvs has no alarm for corruption: it repairs damaged records.
 */
const ROOTS: Readonly<Record<string, Readonly<Record<string, Check>>>> = {
  livez: { serializable_read: passes },
  readyz: { data_corruption: passes, serializable_read: isReady, linearizable_read: hasLeader },
};
const PLAIN = [['content-type', 'text/plain; charset=utf-8']] as const;

export const PROBE_PATHS: ReadonlySet<string> = new Set([
  '/health',
  ...Object.entries(ROOTS).flatMap(([root, checks]) => [
    `/${root}`,
    ...Object.keys(checks).map((name) => `/${root}/${name}`),
  ]),
]);

/** Answers a request for one of `PROBE_PATHS`. Does not reject. */
export async function sendProbe(
  stream: CallStream,
  checks: Checks,
  path: string,
  query: URLSearchParams,
): Promise<void> {
  const run = async (check: Check): Promise<string> => {
    // The answer can take seconds, and the client needs no identity.
    const bytes = check === hasLeader ? CALL_BYTES : 0;
    if (bytes > 0 && !stream.memory.take(bytes)) return NO_MEMORY;
    try {
      return await check(checks);
    } catch (error) {
      return String(error);
    } finally {
      if (bytes > 0) stream.memory.add(-bytes);
    }
  };
  const [, root = '', only] = path.split('/');
  if (root === 'health') {
    const isLocal = query.get('serializable') === 'true';
    const reason = (await run(isReady)) || (isLocal ? '' : await run(hasLeader));
    sendText(stream, reason ? 503 : 200, JSON.stringify({ health: String(!reason), reason }));
    return;
  }
  let lines = '';
  let isFailed = false;
  for (const [name, check] of Object.entries(ROOTS[root]!)) {
    if (only === undefined ? query.getAll('exclude').includes(name) : name !== only) continue;
    const reason = await run(check);
    isFailed ||= reason !== '';
    lines += reason === '' ? `[+]${name} ok\n` : `[-]${name} failed: ${reason}\n`;
  }
  if (isFailed) sendText(stream, 503, `${lines}\n`, PLAIN);
  else sendText(stream, 200, `${query.has('verbose') ? lines : ''}ok\n`, PLAIN);
}
