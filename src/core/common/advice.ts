// Commands in messages. They stand in backticks, where the command line and the console find them.

/** Returns the words as a line for a POSIX shell. Backticks and control characters become `?`. */
export function shellLine(words: readonly string[]): string {
  return words
    .map((word) => word.replace(/[`\p{C}]/gu, '?'))
    .map((word) => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", `'\\''`)}'`))
    .join(' ');
}

/** Returns a command as messages show it. `fixed`: its beginning, which needs no quotes. */
export function commandText(fixed: string, ...words: readonly string[]): string {
  return `\`${[fixed, shellLine(words)].join(' ').trimEnd()}\``;
}

/** Splits a message at its semicolons, except those in commands. */
export function clausesOf(text: string): string[] {
  return text.split(/; (?=[^`]*(?:`[^`]*`[^`]*)*$)/);
}
