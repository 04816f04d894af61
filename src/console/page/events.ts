// Turns the reasons of epochs, which are written for logs, into short sentences.
import { count } from '../../runtime/units.js';
import type { EpochRow } from '../protocol.js';
import { serversText } from './format.js';

/** Servers that do the same at most this far apart share one event. */
const GROUP_MS = 60_000;
/** Stands for the servers in the text of an event. */
const SERVERS = '\0';
const SERVER = /\bserver (\d+)(?: \(([^()]*)\))?/;
/** The view leader's count of further servers with the same reason. */
const MORE = / \(and (\d+) more servers?\)$/;
/** Reasons that are no sentence, or that use internal terms. True marks a step of a move. */
const SENTENCES: readonly (readonly [reason: RegExp, sentence: string, isStep?: true])[] = [
  [/^moved buckets to/, 'buckets were copied to', true],
  [/^placement planned$/, 'a new placement was planned', true],
  [/^view change \d+ starts.*/, 'the move started', true],
  [/^view change \d+ has sent/, 'the move sent', true],
  [/^view change \d+ is cancelled:/, 'the move was cancelled after', true],
  [/^primaries are as planned$/, 'primaries were rebalanced', true],
  [/^(?:replica sets changed|proposals voided)$/, 'replica sets were updated', true],
  [/^a log is split$/, 'logs were split', true],
  [/^logs are joined$/, 'logs were merged', true],
  [/^buckets have new logs$/, 'buckets got new logs', true],
  [/^founded with/, 'the cluster was founded with'],
  [/^rebalance (\w+)$/, 'data movement was $1'],
  // A sentence must not begin with a name, whose first letter would become a capital.
  [/^\S+ (?:(?:got|lost) permissions$|is an administrator|is (?:not )?bound )/, 'user $&'],
  [/^((?:namespace|user|token) .*) (created|deleted|removed|revoked)$/, '$1 was $2'],
];
const PLURALS: Readonly<Record<string, string>> = {
  is: 'are',
  was: 'were',
  has: 'have',
  its: 'their',
  it: 'they',
  copies: 'copy',
};

/** One reason of an epoch. */
interface Reason {
  readonly epoch: EpochRow;
  /** As the view leader has logged it. */
  readonly logged: string;
  /** The sentence, with `SERVERS` for its first server. */
  readonly pattern: string;
  readonly server: number | null;
  /** Number of further servers that the view leader has not named. */
  readonly unnamed: number;
  /** The server's address and the evidence; may be ''. */
  readonly detail: string;
  readonly isStep: boolean;
}

export interface ClusterEvent {
  /** A sentence without its capital and its full stop. */
  readonly text: string;
  /** '' if the event has several reasons. */
  readonly detail: string;
  /** True if only the placement of data changed. */
  readonly isRoutine: boolean;
  /** At least one, the oldest first. */
  readonly reasons: readonly Pick<Reason, 'epoch' | 'logged'>[];
}

/** Returns the events of these epochs in the order of their first epochs, the oldest first. */
export function eventsOf(epochs: readonly EpochRow[]): ClusterEvent[] {
  const groups: Reason[][] = [];
  for (const reason of epochs.flatMap(reasonsOf)) {
    // A reason never passes another one of its server, which would reverse "down" and "back".
    const group = groups.findLast((one) => isAlike(one, reason) || separates(one, reason));
    if (group !== undefined && isAlike(group, reason)) group.push(reason);
    else groups.push([reason]);
  }
  return groups.map((reasons) => ({
    text: sentenceOf(reasons),
    detail: reasons.length === 1 && reasons[0]!.unnamed === 0 ? reasons[0]!.detail : '',
    isRoutine: reasons.every(({ isStep, epoch }) => isStep || epoch.subject === 'data'),
    reasons,
  }));
}

function reasonsOf(epoch: EpochRow): Reason[] {
  // Advice that begins with "to" belongs to the reason before it.
  return epoch.reason.split(/; (?!to )/).map((logged) => {
    const [, server, address] = SERVER.exec(logged) ?? [];
    const general = logged.replace(MORE, '').replace(SERVER, SERVERS);
    const [head = '', ...evidence] = general.startsWith(SERVERS) ? general.split(': ') : [general];
    const [from, to, isStep = false] = SENTENCES.find(([one]) => one.test(head)) ?? [/^/, ''];
    return {
      epoch,
      logged,
      pattern: head.replace(from, to).replace(/\d{4,}(?= records$)/, (all) => count(Number(all))),
      server: server === undefined ? null : Number(server),
      unnamed: Number(MORE.exec(logged)?.[1] ?? 0),
      detail: [address, evidence.join(': ')].filter(Boolean).join(', '),
      isStep,
    };
  });
}

function isAlike(group: readonly Reason[], { pattern, epoch }: Reason): boolean {
  const last = group.at(-1)!;
  return last.pattern === pattern && epoch.atMs - last.epoch.atMs <= GROUP_MS;
}

/** True if the reason must not join an event that is older than this group. */
function separates(group: readonly Reason[], { server, isStep, epoch }: Reason): boolean {
  const first = group[0]!;
  if (isStep) return first.epoch.viewChange !== epoch.viewChange;
  if (first.isStep) return false;
  return server === null || first.server === null || group.some((one) => one.server === server);
}

function sentenceOf(reasons: readonly Reason[]): string {
  const { pattern, isStep } = reasons[0]!;
  const named = Array.from(new Set(reasons.flatMap(({ server }) => server ?? [])));
  const unnamed = reasons.reduce((sum, one) => sum + one.unnamed, 0);
  // Steps repeat, so their unnamed servers may be named in another epoch.
  const counted = isStep ? `at least ${count(named.length)}` : count(named.length + unnamed);
  const servers = unnamed === 0 ? serversText(named) : `${counted} servers`;
  const isPlural = pattern.startsWith(SERVERS) && named.length + unnamed > 1;
  return (isPlural ? inPlural(pattern) : pattern).replace(SERVERS, servers);
}

/** Makes the verbs and pronouns of a sentence agree with several servers. */
function inPlural(pattern: string): string {
  const [, verb = '', ...rest] = pattern.split(' ');
  const words = rest.map((word, at) => {
    const isOfServers = word.startsWith('it') || ['and', 'or'].includes(rest[at - 1] ?? '');
    return (isOfServers && PLURALS[word]) || word;
  });
  return [SERVERS, PLURALS[verb] ?? verb.replace(/s$/, ''), ...words].join(' ');
}
