import { Code } from '../core/common/codes.js';

/** Whole numbers. */
export interface Whole {
  readonly kind: 'whole';
  readonly least: number;
  readonly most: number;
}

/** Whole numbers from `-most` to `most`. */
export interface Signed {
  readonly kind: 'signed';
  readonly most: number;
}

/** Numbers with a fraction; never NaN or infinite. */
export interface Real {
  readonly kind: 'real';
  readonly least: number;
  readonly most: number;
}

/** Length of text or bytes, in bytes. */
export interface Size {
  readonly kind: 'size';
  readonly least: number;
  readonly most: number;
  /** True if an empty value is accepted, too. */
  readonly isOptional: boolean;
  /** Code of the refusal. */
  readonly code: Code;
}

/** Numbers that the enumeration names. */
export interface Choice {
  readonly kind: 'choice';
  /** True if 0 is accepted, too. */
  readonly isOptional: boolean;
}

/** Most elements, and the range of each; null for `int64`, and for messages with their own. */
export interface Many {
  readonly kind: 'many';
  readonly most: number;
  readonly each: Whole | Signed | Size | null;
  readonly code: Code;
}

export type FieldRange = Whole | Signed | Real | Size | Choice | Many;

/** Creates the range of a whole number. */
export function whole(least: number, most: number): Whole {
  return { kind: 'whole', least, most };
}

/** Creates the range of text or bytes by their length in bytes. */
export function size(least: number, most: number, code: Code = Code.Invalid): Size {
  return { kind: 'size', least, most, isOptional: false, code };
}

/** Creates the range of a repeated field. */
export function many(most: number, each: Many['each'] = null, code: Code = Code.Invalid): Many {
  return { kind: 'many', most, each, code };
}
