// The checks of `chaos jobs`, on journals that break one promise each.
import { expect, test } from '@jest/globals';

import { type Addition, type JournalEntry, judge } from '../../../src/tools/chaos/jobs/judge.js';

const JOB: Addition = { kind: 'plain', names: ['a'], outcome: 'acknowledged', attempts: 1 };
const EVENTS = { s: 'start', e: 'end', k: 'acknowledged' } as const;

/** A word is an event, a job and a pid, or `kill` for the kill of pid 1. */
function problemsOf(words: string, addition: Partial<Addition>): string[] {
  const all = words.split(' ');
  const journal = all.flatMap((word, atMs): JournalEntry[] => {
    if (word.length !== 3) return [];
    const event = EVENTS[word[0] as keyof typeof EVENTS];
    return [{ event, name: word[1]!, attempt: 0, pid: Number(word[2]), atMs }];
  });
  const killsMs = new Map(all.includes('kill') ? [[1, all.indexOf('kill')]] : []);
  return judge([{ ...JOB, ...addition }], journal, killsMs).problems;
}

test('a job may run again if its worker was killed before the acknowledgement', () => {
  expect(problemsOf('sa1 ea1 kill sa2 ea2 ka2', {})).toEqual([]);
});

test.each<[string, string, Partial<Addition>, string]>([
  ['a lost job', '', {}, '0 of 1 jobs ran'],
  ['a refused job that runs', 'sa1 ea1', { outcome: 'refused' }, '1 of 1 jobs ran'],
  ['a second run before the kill', 'sa1 sa2 kill ea2', {}, 'ran again'],
  ['a second run after the acknowledgement', 'sa1 ea1 ka1 kill sa2 ea2', {}, 'ran again'],
  ['an interrupted job that does not run again', 'sa1 kill', {}, 'did not finish'],
  ['a missing retry', 'sa1 ea1 ka1', { attempts: 2 }, 'did not finish'],
  ['half of a bulk', 'sa1 ea1', { names: ['a', 'b'], outcome: 'unknown' }, '1 of 2 jobs ran'],
  ['a job without its write', 'sa1 ea1', { isWritten: false }, 'one of its two effects'],
  ['a write without its job', '', { isWritten: true, outcome: 'unknown' }, 'one of its two'],
  ['an early parent', 'sb1 sa2 eb1 ea2', { kind: 'flow', names: ['a', 'b'] }, 'ran before'],
])('the judge reports %s', (_, words, addition, problem) => {
  expect(problemsOf(words, addition)).toEqual([expect.stringContaining(problem)]);
});
