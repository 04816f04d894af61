/** Control characters but tab and line end, and those that break or reorder a displayed line. */
const UNSAFE = /[^\P{Cc}\t\n]|[\u2028-\u202e\u2066-\u2069]/gu;

/**
 * Returns text that a terminal only displays. All text that the programs print passes through here.
 * The output of `JSON.stringify` keeps its meaning.
 */
export function escapeText(text: string): string {
  return text.replaceAll(UNSAFE, (character) => {
    const hex = character.charCodeAt(0).toString(16);
    return character < ' ' ? `\\x${hex.padStart(2, '0')}` : `\\u${hex.padStart(4, '0')}`;
  });
}

/** Like `escapeText`, for text that must not begin another line. */
export function escapeLine(text: string): string {
  return escapeText(text).replaceAll('\n', '\\n');
}
