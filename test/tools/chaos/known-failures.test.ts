import { readFileSync } from 'node:fs';

import { expect, test } from '@jest/globals';

import { isListed, knownFailures } from '../../../src/tools/checkers/known-failures.js';
import { SABOTAGES } from '../../../src/tools/sim/sabotage/all.js';

function read(name: string): string {
  return readFileSync(new URL(`../../../docs/${name}`, import.meta.url), 'utf8');
}

/** Returns the sections of a page. `id` is empty unless the heading is that of a promise. */
function sectionsOf(name: string): { id: string; text: string }[] {
  const sections = read(name).split(/^#+ /m);
  return sections.map((text) => ({ id: /^.* \((\w+)\)\n/.exec(text)?.[1] ?? '', text }));
}

test('each promise has its assumptions, and a row of evidence that counts its sabotages', () => {
  const promises = sectionsOf('promises.md').filter(({ id }) => id !== '');
  expect(promises.filter(({ text }) => !text.includes('\n**Assumes**'))).toEqual([]);
  const rows = read('internals/evidence.md').matchAll(/^\| \[(\w+)\].*? \| .*? \| (\d+) \|/gm);
  const broken = SABOTAGES.flatMap(({ breaks }) => breaks.replace(/:.*/, '').split(', '));
  expect(broken).not.toEqual([]);
  expect(Array.from(rows, ([, id, sabotages]) => `${id}: ${sabotages}`)).toEqual(
    promises.map(({ id }) => `${id}: ${broken.filter((one) => one === id).length}`),
  );
});

test('each known failure is an exception of its promises, and each exception is listed', () => {
  const exceptions = sectionsOf('promises.md').flatMap(({ id, text }) =>
    Array.from(text.matchAll(/known-failures\.md#([\w-]+)/g), ([, to]) => `${id} ${to}`),
  );
  const listed = knownFailures().flatMap(({ title, promises }) => {
    const heading = title
      .toLowerCase()
      .replace(/[^\w -]/g, '')
      .replaceAll(' ', '-');
    return promises.map((promise) => `${promise} ${heading}`);
  });
  expect(exceptions.toSorted()).toEqual(listed.toSorted());
});

test('the list may be empty', () => {
  expect(knownFailures('# Known failures\n\nNone.\n')).toEqual([]);
});

test('a check must be a command, with the message of its failure', () => {
  const entry = '## A\n- Promises: D1\n- Cause: b\n- Check: ';
  expect(() => knownFailures(`${entry}later`)).toThrow('lacks "Check"');
  expect(() => knownFailures(`${entry}\`c\``)).toThrow('lacks "Fails with"');
  const [failure] = knownFailures(`${entry}\`c\`\n- Fails with: \`d\``);
  expect(failure?.check).toEqual({ command: 'c', sign: 'd' });
});

test('a violation is known only if it has the promise and the message of an entry', () => {
  const listed = knownFailures(
    '## A\n- Promises: D1, W1\n- Cause: b\n- Check: `c`\n- Fails with: `too late`',
  );
  expect(isListed({ promise: 'W1', what: 'a watch began too late', keys: [] }, listed)).toBe(true);
  expect(isListed({ promise: 'D2', what: 'a watch began too late', keys: [] }, listed)).toBe(false);
  expect(isListed({ promise: 'W1', what: 'a watch is silent', keys: [] }, listed)).toBe(false);
});
