const UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];

/** Formats bytes for people: `512 B`, `1.5 MiB`. */
export function sizeText(bytes: number): string {
  const power = bytes < 1 ? 0 : Math.min(UNITS.length - 1, Math.floor(Math.log2(bytes) / 10));
  const scaled = bytes / 2 ** (10 * power);
  return `${power === 0 ? scaled : scaled.toFixed(1)} ${UNITS[power]}`;
}
