// Finds problems by their facts, and finds their words in outputs without spelling them out.
// Only test/core/reports has the words.
import { explain, problemText } from '../../src/core/reports/problem-texts.js';
import type { Problem } from '../../src/core/reports/problem.js';
import type { Members } from '../../src/core/reports/words.js';
import { SOME_LEADER } from '../../src/core/view/launch.js';
import type { Facts, GetStatusResponse } from '../../src/wire/gen/kvs/v1/leader.js';

/** Returns the facts of the problems of this kind. */
export function reported({ problems }: GetStatusResponse, kind: Problem['kind']): Facts[] {
  return problems.flatMap(({ facts }) => (facts?.kind === kind ? facts : []));
}

/** Returns the addresses of the servers, for a renderer. */
export function membersOf({ members }: GetStatusResponse): Members {
  return new Map(members.map(({ member }) => [member!.ordinal, { address: member!.address }]));
}

export function ordinalAt({ members }: GetStatusResponse, address: string): number {
  return members.find(({ member }) => member?.address === address)!.member!.ordinal;
}

/** In the facts for `patternOf`, stand for any figure and any text. */
export const ANY = NaN;
export const ANY_TEXT = '\0';

/** Where an output may differ from the text of the renderer. */
const FREE: ReadonlyMap<string, string> = new Map([
  [ANY_TEXT, '.*'],
  // `status` puts a step with a command on its own line, and adds the way to the cluster.
  ['; ', String.raw`(?:; |\n +)`],
  ['`', '(?: --[^`]+)?`'],
  [SOME_LEADER, '[^`]+'],
]);
const PARTS = new RegExp(`(\\d+|${Array.from(FREE.keys()).join('|')})`);

/** Returns a pattern for a text. The numbers that depend on the argument of `render` may be any. */
export function patternFrom(render: (any: number) => string): string {
  const [parts, others] = [render(11).split(PARTS), render(22).split(PARTS)];
  return parts
    .map((part, at) => (part === others[at] ? (FREE.get(part) ?? RegExp.escape(part)) : '\\d+'))
    .join('');
}

function withFigure(problem: Problem, figure: number): Problem {
  const facts = Object.entries(problem).map(([name, one]) => [
    name,
    Number.isNaN(one) ? figure : one,
  ]);
  return Object.fromEntries(facts);
}

/** Returns a pattern for the text of a problem. A new server may get any directory. */
export function patternOf(problem: Problem, members: Members = new Map()): string {
  return patternFrom((any) => {
    const text = problemText(withFigure(problem, 1000 * any), members);
    return text.replace(/--data-dir=kvs-server-\d+/, `--data-dir=kvs-server-${any}`);
  });
}

/** Returns a pattern for the beginning of that text, which does not depend on `Member.launch`. */
export function summaryPatternOf(problem: Problem, members: Members = new Map()): string {
  return patternFrom((any) => explain(withFigure(problem, 1000 * any), members).summary);
}
