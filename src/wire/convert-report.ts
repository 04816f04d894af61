import type { EpochEvent } from '../core/reports/epoch-event.js';
import { explain } from '../core/reports/problem-texts.js';
import { type Problem, severityOf } from '../core/reports/problem.js';
import type { Members } from '../core/reports/words.js';
import type * as wire from './gen/kvs/v1/leader.js';

/** Flags become 0 or 1. Leaves out other lists, and times that never come. */
export function factsToWire(report: Problem | EpochEvent): wire.Facts {
  const { kind, server, peer, lost, servers, ...rest } = report as Record<string, unknown>;
  const short = 'disks' in report ? report.disks.map((disk) => disk.server) : [];
  const facts = Object.entries(rest).map(([name, one]) => [
    name,
    typeof one === 'boolean' ? +one : one,
  ]);
  const those = <T>(is: (value: unknown) => boolean): Record<string, T> =>
    Object.fromEntries(facts.filter(([, value]) => is(value))) as Record<string, T>;
  return {
    kind: kind as string,
    servers: [server, peer, lost, servers, short].flat().filter((one) => typeof one === 'number'),
    figures: those(Number.isFinite),
    names: those((value) => typeof value === 'string'),
  };
}

/** Returns an event, whose kind may be of a later release. */
export function eventFromWire({ kind, servers, figures, names }: wire.Facts): { kind: string } {
  const [server, peer] = servers;
  const who = kind === 'holders-chosen' ? { servers } : { server, peer };
  return { ...figures, ...names, ...(server !== undefined && who), kind };
}

export function problemToWire(problem: Problem, members: Members): wire.Problem {
  const { commands, ...words } = explain(problem, members);
  return {
    facts: factsToWire(problem),
    severity: severityOf(problem),
    remedies: commands.map((command) => ({ words: command })),
    ...words,
  };
}
