import { Code } from './codes.js';

/**
 * Whole numbers as decimal text, as in Redis. Adds read and write values in this form, and
 * operations carry the number to add in it, so they need no field that other operations lack.
 */
const DECIMAL = /^(?:0|-?[1-9]\d*)$/;
/** Length of the longest number, `-9007199254740991`. */
const MOST_CHARACTERS = 17;

/** Range of the numbers, for refusals. */
export const DECIMAL_RANGE = '-(2^53 - 1) to 2^53 - 1';

export function toDecimal(number: number): Uint8Array {
  return Uint8Array.from(String(number), (character) => character.charCodeAt(0));
}

/** Returns null unless the text is a whole number in the form that `toDecimal` writes. */
export function fromDecimal(text: Uint8Array | null): number | null {
  if (text === null || text.length > MOST_CHARACTERS) return null;
  const digits = String.fromCharCode(...text);
  const number = Number(digits);
  return DECIMAL.test(digits) && Number.isSafeInteger(number) ? number : null;
}

/** Returns the sum of a value and a number, or why it is refused. Null counts as 0. */
export function sumOf(
  value: Uint8Array | null,
  amount: number,
  ifNotNegative = false,
): number | { readonly code: Code; readonly detail: string } {
  const before = value === null ? 0 : fromDecimal(value);
  const sum = (before ?? 0) + amount;
  if (before === null || !Number.isSafeInteger(sum)) {
    const why =
      before === null
        ? 'the value of the key is not a whole number'
        : 'the sum is outside the range of safe integers';
    return { code: Code.CannotAdd, detail: `${why}; counters range from ${DECIMAL_RANGE}` };
  }
  if (sum >= 0 || !ifNotNegative) return sum;
  return {
    code: Code.ConditionNotMet,
    detail: `the counter must not become negative, but the sum would be ${sum}; nothing was added`,
  };
}
