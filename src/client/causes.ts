import { leaderCommand } from '../transport/address.js';
import { NO_ANSWER, NO_PONG, NOT_SERVED } from '../transport/grpc/call-error.js';

/** Why an address cannot be used, and how to correct that. */
export interface Cause {
  readonly what: string;
  readonly hint: string;
}

type Row = readonly [RegExp, (address: string) => string, hint: string, ...own: string[]];

/** Describes a view without buckets. `servers`: number of registered servers. */
export function unfounded(servers: number): Cause {
  const registered =
    servers === 0 ? 'no server has registered' : `${servers} of its servers registered so far`;
  return {
    what: `the cluster is not founded yet: ${registered}`,
    hint: 'start servers with --leader; `kvs-client status` says what else is missing',
  };
}

/** Describes a standby whose active view leader, at `active`, does not answer this client. */
export function standbyOf(address: string, active: string): Cause {
  return {
    what: `${address} is a standby, and the active view leader at ${active} does not answer`,
    hint:
      'wait for a standby to take over; if only this client cannot reach the active view ' +
      'leader, use or forward the port of any server instead',
  };
}

/** Describes a standby while no view leader is active. `storeProblem`: '' if it has none. */
export function standingBy(storeProblem: string): Cause {
  const why =
    storeProblem === ''
      ? ' yet'
      : `, because the view store (which holds the cluster's configuration) fails: ${storeProblem}`;
  return {
    what: `no standby view leader has taken over${why}`,
    hint: '`kvs-client leader list` shows the view leaders and their store',
  };
}

/** Causes by the text of the system or another library, or by a constant. The first counts. */
const ROWS: readonly Row[] = [
  [
    /ECONNREFUSED/,
    (address) => `connection refused at ${address}`,
    'start the process there with its previous --data-dir (for a view leader: COMMAND), or ' +
      'set --leader or KVS_URL to the address of a running view leader or server',
  ],
  [
    /ENOTFOUND|EAI_AGAIN/,
    (address) => `the name in ${address} was not found`,
    'correct the host name, or use an IP address',
  ],
  [
    /(^|: )\/kvs\.v1\.KeyValueService\//,
    (address) => `${address} is a view leader, not a server`,
    'give this address to --leader, and leave out --server',
  ],
  [
    /unimplemented|not implement|unknown service|status code 4\d\d|not SETTINGS|Protocol error/i,
    (address) => `${address} is not a kvs process`,
    'correct the address: use the --listen port of a view leader or a server',
    NOT_SERVED,
  ],
  [
    /EHOSTUNREACH|ENETUNREACH|ENETDOWN/,
    (address) => `no route to ${address}`,
    'check the network and the address',
  ],
  [
    /ETIMEDOUT|deadline/i,
    (address) => `no answer from ${address}`,
    'check that the process runs and has CPU time, and that no firewall drops packets',
    NO_ANSWER,
    NO_PONG,
  ],
];

/**
 * `details`: error text of a call to `address`. `hasTls`: the client uses TLS. `isRelayed`: a
 * server reports its failure to reach the view leader, which has another address.
 */
export function causeOf(
  details: string,
  address: string,
  hasTls = false,
  isRelayed = false,
): Cause {
  const row = ROWS.find(
    ([text, , , ...own]) => text.test(details) || own.some((end) => details.endsWith(end)),
  );
  if (row === undefined) return { what: `${address}: ${details}`, hint: '' };
  const [, what, hint] = row;
  const refused = /ECONNREFUSED (\S+:\d+)/.exec(details)?.[1];
  // A name has several records, of which the error has one.
  const listen = isRelayed ? (refused ?? 'HOST:PORT') : address;
  return {
    what: what(isRelayed ? (refused ?? 'the view leader') : address),
    hint: hint.replace('COMMAND', () => leaderCommand(listen, hasTls)),
  };
}
