// The text in the editor, and its relation to the stored value.
/// <reference lib="es2026.typedarrays" />
import type { KeyDetails } from '../protocol.js';
import { textIn, valueBytes, type ValueFormat, type ValueText, valueText } from '../values.js';

/** A state of a key. */
export interface Stored extends KeyDetails {
  /** `performance.now()` when its read began, or when its write was acknowledged. */
  readonly atMs: number;
  /** True if the key is gone, and was last seen with a time to live that had ended by then. */
  readonly hasExpired: boolean;
}

export interface Draft {
  /** The state that the user has seen. A write succeeds only while the key has it. */
  readonly base: Stored;
  readonly field: ValueText;
  /** False if the field only shows `base`. */
  readonly isEdited: boolean;
  /** Seconds as typed. Present only if the key had an expiry, and is created again. */
  readonly ttl?: string;
}

export function storedOf(details: KeyDetails, atMs: number, former?: Stored): Stored {
  const endMs = former?.entry?.ttlMs ? former.atMs + former.entry.ttlMs : Infinity;
  const hasEnded = former?.hasExpired === true || endMs <= performance.now();
  return { ...details, atMs, hasExpired: details.entry === null && hasEnded };
}

export function isSame(one: Stored, other: Stored): boolean {
  return one.scope === other.scope && one.entry?.version === other.entry?.version;
}

export function bytesIn({ entry }: Stored): Uint8Array {
  return Uint8Array.fromBase64(entry?.base64 ?? '');
}

/** Returns what the editor shows. Only a draft without edits follows the stored value. */
export function following(draft: Draft | undefined, stored: Stored): Draft {
  if (draft !== undefined && isSame(draft.base, stored)) return { ...draft, base: stored };
  if (draft?.isEdited) return draft;
  return { base: stored, field: valueText(bytesIn(stored), draft?.field.format), isEdited: false };
}

/** Returns the value to save, or null if the text is invalid. Indentation alone changes no byte. */
export function bytesToSave({ base, field }: Draft): Uint8Array | null {
  const { format, text } = valueText(bytesIn(base), field.format);
  return format === field.format && text === field.text ? bytesIn(base) : valueBytes(field);
}

/** Shows the same bytes in another format. If that cannot be done, the same text is kept. */
export function inFormat(draft: Draft, format: ValueFormat): Draft {
  const bytes = bytesToSave(draft);
  const field = bytes && valueText(bytes, format);
  if (field?.format === format) return { ...draft, field };
  const text = (bytes && textIn(bytes)?.replaceAll(/\r\n?/g, '\n')) ?? draft.field.text;
  return { ...draft, field: { format, text }, isEdited: true };
}

/** Lets the text replace a state that the user has now seen. A lost expiry is asked for again. */
export function rebased(draft: Draft, base: Stored): Draft {
  const { ttlMs, lease } = draft.base.entry ?? {};
  return { ...draft, base, ...(base.entry === null && (ttlMs || lease) && { ttl: '' }) };
}

/** Returns the draft after `sent` was stored as `base`. What was typed meanwhile stays unsaved. */
export function afterSave({ field }: Draft, sent: Draft, base: Stored): Draft {
  return { base, field, isEdited: field !== sent.field };
}
