import { afterEach, expect, jest, test } from '@jest/globals';

import type { Terminal } from '../../src/cli/output.js';
import { Progress } from '../../src/cli/client/progress.js';

afterEach(() => void jest.restoreAllMocks());

/** Returns what a task writes that reports each of these times, ms. */
function written(isTTY: boolean, times: readonly number[]): string[] {
  const texts: string[] = [];
  const now = jest.spyOn(performance, 'now').mockReturnValue(0);
  const terminal = { isTTY, write: (text: string) => texts.push(text) > 0 } as unknown as Terminal;
  const progress = new Progress(terminal, 'import:');
  for (const ms of times) {
    now.mockReturnValue(ms);
    progress.update(() => `${ms} ms`);
  }
  progress.end();
  return texts;
}

test('a log gets a line of progress every two seconds (U2)', () => {
  expect(written(false, [500, 2000, 3000, 4000])).toEqual([
    'import: 2000 ms\n',
    'import: 4000 ms\n',
  ]);
});

test('a terminal gets one line of progress, which is redrawn and then removed (U2)', () => {
  const [first, second, last] = ['\rimport: 100 ms', '\rimport: 200 ms', '\r'].map(
    (text) => `${text}\u001b[K`,
  );
  expect(written(true, [50, 100, 150, 200])).toEqual([first, second, last]);
});
