// Each kind of restore is interrupted at each request (B1). Each round waits for a dozen views.
import { test } from '@jest/globals';

import { type Case, interruptEverywhere, NAMES, TITLE } from './interruptions.js';

test.each<Case>([
  ['an empty', { existing: 'replace' }],
  ['a used', { existing: 'keep' }],
  ['a used', { existing: 'replace' }],
  ...NAMES.flatMap((namespace): Case[] => [
    ['an empty', { namespace, ...(namespace !== 'default' && { as: 'copy' }) }],
    ['a used', { namespace, existing: 'replace' }],
  ]),
])(TITLE, interruptEverywhere);
