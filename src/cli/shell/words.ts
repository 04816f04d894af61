import { CommandError } from '../exit-code.js';

/** A part of a word: in single quotes, in double quotes, after a backslash, or plain. */
const PART = /'([^']*)'|"((?:[^"\\]|\\.)*)"|\\(.)|([^\s'"\\]+)/sy;

/**
 * Splits a line into words as a POSIX shell does: quotes and backslashes keep spaces together.
 * There are no variables, patterns or pipes.
 */
export function wordsOf(line: string): string[] {
  const words: string[] = [];
  let word: string | null = null;
  for (let at = 0; at < line.length;) {
    if (/\s/.test(line.charAt(at))) {
      if (word !== null) words.push(word);
      word = null;
      at += 1;
      continue;
    }
    PART.lastIndex = at;
    const match = PART.exec(line);
    if (match === null) {
      const hint = 'close the quote, or write a backslash before a quote that belongs to the word';
      throw CommandError.usage('the line has an unclosed quote or a trailing backslash', hint);
    }
    const [whole, single, double, literal, plain] = match;
    word = `${word ?? ''}${single ?? double?.replaceAll(/\\(["\\$`])/g, '$1') ?? literal ?? plain}`;
    at += whole.length;
  }
  return word === null ? words : [...words, word];
}

/** Returns the end of the line that is an unfinished word, with its quotes. */
export function lastWordOf(line: string): string {
  return /(?:\\.|[^\s\\])*$/s.exec(line)?.[0] ?? '';
}

/** Writes a word so that `wordsOf` reads it unchanged. */
export function escaped(word: string): string {
  return word.replaceAll(/[\s'"\\]/g, String.raw`\$&`);
}
