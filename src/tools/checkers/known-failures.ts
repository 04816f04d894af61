import { readFileSync } from 'node:fs';

import type { Violation } from './history.js';

/** Begins the line with which a check reports a listed failure instead of failing. */
export const KNOWN = 'known failure';

const PAGE = new URL('../../../docs/known-failures.md', import.meta.url);

export interface KnownFailure {
  readonly title: string;
  readonly promises: readonly string[];
  readonly cause: string;
  /** A shell command, and a part of its output when it fails. */
  readonly check: { readonly command: string; readonly sign: string };
}

/** Returns the entries of docs/known-failures.md. Throws if one lacks a field. */
export function knownFailures(page = readFileSync(PAGE, 'utf8')): KnownFailure[] {
  return page.split(/^## /m).slice(1).map(entryOf);
}

/** True if the violation breaks a promise of a listed failure, and has its message. */
export function isListed({ promise, what }: Violation, listed: readonly KnownFailure[]): boolean {
  return listed.some(
    ({ promises, check }) => promises.includes(promise) && what.includes(check.sign),
  );
}

function entryOf(section: string): KnownFailure {
  const [title = ''] = section.split('\n');
  const field = (name: string, form = '(.+)'): string => {
    const value = new RegExp(`^- ${name}: ${form}$`, 'm').exec(section)?.[1];
    if (value === undefined) throw new Error(`the known failure "${title}" lacks "${name}"`);
    return value;
  };
  const check = { command: field('Check', '`(.+)`'), sign: field('Fails with', '`(.+)`') };
  return { title, promises: field('Promises').split(', '), cause: field('Cause'), check };
}
