// Commands in messages. They stand in backticks, where the command line and the console find them.

/**
 * Returns the words as a line for a POSIX shell. Backticks and control characters, which a message
 * cannot contain, are written as bytes in `$'…'`.
 */
export function shellLine(words: readonly string[]): string {
  return words
    .map((word) => (/^[\w@%+:,./-][\w@%+=:,./-]*$/.test(word) ? word : quoted(word)))
    .join(' ');
}

function quoted(word: string): string {
  const inside = word
    .toWellFormed()
    .replaceAll("'", `'\\''`)
    .replaceAll(/[`\p{C}\u2028\u2029]+/gu, (part) => {
      return `'$'${encodeURIComponent(part).replaceAll('%', '\\x')}''`;
    });
  return `'${inside}'`;
}

/** Returns a command as messages show it. `fixed`: its beginning, which needs no quotes. */
export function commandText(fixed: string, ...words: readonly string[]): string {
  return `\`${[fixed, shellLine(words)].join(' ').trimEnd()}\``;
}
