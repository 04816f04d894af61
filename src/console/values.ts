// The mapping between the bytes of a value and the text of its field. The page imports this.
/// <reference lib="es2026.typedarrays" />

/** `text` has LF as its line end. `json` is shown indented, and stored on one line. */
export type ValueFormat = 'text' | 'crlf' | 'json' | 'base64';

/** The content of a text field, whose line ends are always LF. */
export interface ValueText {
  readonly format: ValueFormat;
  readonly text: string;
}

/** A text field does not show these control characters. */
const CONTROL = /[^\P{Cc}\r\n\t]/u;
const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|[[{]\s*[\]}]|[[\]{},:]|\s+/g;
/** Bounds on the growth of JSON by indentation. A longer value opens as text. */
const MOST_JSON = { characters: 100_000, depth: 20 } as const;

/** Returns null unless the bytes are UTF-8 without control characters. */
export function textIn(bytes: Uint8Array): string | null {
  try {
    const text = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes);
    return CONTROL.test(text) ? null : text;
  } catch {
    return null;
  }
}

/** Shows a value in the `wanted` format if that keeps its content, or else in the best one. */
export function valueText(bytes: Uint8Array, wanted?: ValueFormat): ValueText {
  const text = wanted === 'base64' ? null : textIn(bytes);
  if (text !== null) {
    const isCompact = text.length <= MOST_JSON.characters && /^[[{][^\r\n]*\n?$/.test(text);
    if ((wanted ? wanted === 'json' : isCompact) && isJson(text)) {
      return { format: 'json', text: laidOut(text, true) };
    }
    const isCrlf = !/\r(?!\n)|(?<!\r)\n/.test(text) && (wanted === 'crlf' || text.includes('\r'));
    if (isCrlf) return { format: 'crlf', text: text.replaceAll('\r', '') };
    if (!text.includes('\r')) return { format: 'text', text };
  }
  return { format: 'base64', text: bytes.toBase64() };
}

/** Returns null if the text is not valid in its format. */
export function valueBytes({ format, text }: ValueText): Uint8Array | null {
  if (format === 'base64') {
    try {
      return Uint8Array.fromBase64(text, { lastChunkHandling: 'strict' });
    } catch {
      return null;
    }
  }
  if (!text.isWellFormed() || (format === 'json' && !isJson(text))) return null;
  const lines = format === 'crlf' ? text.replaceAll('\n', '\r\n') : text;
  return new TextEncoder().encode(format === 'json' ? laidOut(text, false) : lines);
}

function isJson(text: string): boolean {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/** Changes only white space. `JSON.stringify` would round numbers, and sort or drop names. */
function laidOut(json: string, isIndented: boolean): string {
  let depth = 0;
  const line = (step: number): string =>
    `\n${'  '.repeat(Math.min((depth += step), MOST_JSON.depth))}`;
  const text = json.replaceAll(JSON_TOKEN, (token) => {
    if (token.startsWith('"')) return token;
    if (!isIndented || !/^\S$/.test(token)) return token.replaceAll(/\s/g, '');
    if (token === ':') return ': ';
    return ']}'.includes(token) ? line(-1) + token : token + line(token === ',' ? 0 : 1);
  });
  return json.endsWith('\n') ? `${text}\n` : text;
}
