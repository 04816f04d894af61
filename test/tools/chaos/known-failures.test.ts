import { readFileSync } from 'node:fs';

import { expect, test } from '@jest/globals';

import { knownFailures } from '../../../src/tools/chaos/known-failures/list.js';

test('each known failure is an exception of its promises, and each exception is listed', () => {
  const page = readFileSync(new URL('../../../docs/promises.md', import.meta.url), 'utf8');
  const exceptions = page.split('\n').flatMap((row) => {
    const promise = /^\| (\w+) \|/.exec(row)?.[1];
    return Array.from(row.matchAll(/known-failures\.md#([\w-]+)/g), ([, to]) => `${promise} ${to}`);
  });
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
