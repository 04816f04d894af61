// What programs pass to BullMQ, whose types do not bind them. Redis turns numbers into text and
// back, and refuses the numbers that JSON lacks.
import { type JobsOptions, PRIORITY_LIMIT } from 'bullmq';

import { check, refuse, refused, whole } from '../../arguments.js';

const PRIORITY = whole(0, PRIORITY_LIMIT + 1);

/** Returns a number that may be given as text; undefined for anything else, and for NaN. */
export function numberIn(value: unknown): number | undefined {
  const number = typeof value === 'string' && value.trim() !== '' ? Number(value) : value;
  return typeof number === 'number' && !Number.isNaN(number) ? number : undefined;
}

/** Like `numberIn`, also for a date. Throws `INVALID` for anything else, such as `'5m'`. */
export function needNumber(name: string, value: unknown): number {
  return numberIn(value?.valueOf()) ?? refuse(name, refused(value, 'a number, also as text'));
}

/** Throws `INVALID` for options of a job that cannot be stored or obeyed. */
export function checkOptions(opts: JobsOptions): void {
  const { backoff, deduplication } = opts;
  checkFinite('opts', opts);
  needNumber('opts.deduplication.ttl', deduplication?.ttl || 0);
  // A custom strategy may give its delay any form.
  if (typeof backoff === 'object' && ['fixed', 'exponential'].includes(backoff?.type)) {
    needNumber('opts.backoff.delay', backoff.delay || 0);
  }
}

/** Throws `INVALID` if a value has Infinity or NaN at any depth, which JSON turns into null. */
export function checkFinite(name: string, value: unknown): void {
  if (typeof value === 'number' && !Number.isFinite(value)) {
    refuse(name, refused(value, 'a finite number'));
  }
  if (typeof value !== 'object' || value === null) return;
  for (const [field, one] of Object.entries(value)) checkFinite(`${name}.${field}`, one);
}

/** Throws `INVALID` for a priority outside of BullMQ's range, which the index cannot order. */
export function priorityIn(value: unknown): number {
  const priority = Number(value || 0);
  check('priority', priority, PRIORITY);
  return priority;
}
