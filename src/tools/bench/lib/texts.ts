const TEXTS = 1024;

/**
 * Texts like the JSON of small records, which an engine can compress by about half. Random bytes
 * would hide what compression gives, and repeated ones would exaggerate it.
 */
const POOL = Array.from({ length: TEXTS }, () => {
  const id = digits(36, 10);
  const place = `"lat":${digits(10, 8)},"lon":${digits(10, 8)}`;
  return `{"id":"${id}","mail":"${digits(36, 7)}@example.com",${place},"state":"active"}`;
});

/** Returns a text of `bytes` that begins with `start`. */
export function textOf(start: string, bytes: number): string {
  const text = start + POOL[Math.floor(Math.random() * TEXTS)]!;
  return text.slice(0, bytes).padEnd(bytes);
}

/** Returns random digits to the base. */
function digits(base: number, length: number): string {
  return Array.from({ length }, () => Math.floor(Math.random() * base).toString(base)).join('');
}
