/**
 * Counts the entries of all maps, sets and arrays that the fields of an object lead to, by the path
 * of the fields. What only closures hold is not found. `skipped`: objects that are not entered.
 */
export function entriesOf(root: object, skipped: readonly object[] = []): Map<string, number> {
  const counts = new Map<string, number>();
  const seen = new Set<unknown>([root, ...skipped]);
  const queue: [path: string, value: object][] = [['', root]];
  const visit = (path: string, value: unknown): void => {
    if (typeof value !== 'object' || value === null || ArrayBuffer.isView(value)) return;
    if (seen.size < seen.add(value).size) queue.push([path, value]);
  };
  for (const [path, value] of queue) {
    if (value instanceof Map || value instanceof Set || Array.isArray(value)) {
      const items: unknown[] = Array.from(value.values());
      counts.set(path, (counts.get(path) ?? 0) + items.length);
      for (const item of items) visit(`${path}[]`, item);
    } else for (const [name, field] of Object.entries(value)) visit(`${path}.${name}`, field);
  }
  return counts;
}

/**
 * Runs `turn` until all bounds are reached, and then `turns` more times. Returns the paths that have
 * gained an entry for at least every second turn.
 */
export function growing(
  count: () => Map<string, number>,
  turn: (number: number) => void,
  { warmUp, turns }: { readonly warmUp: number; readonly turns: number },
): string[] {
  for (let number = 0; number < warmUp; number += 1) turn(number);
  const before = count();
  for (let number = warmUp; number < warmUp + turns; number += 1) turn(number);
  const grown = Array.from(count()).filter(([path, size]) => {
    return size - (before.get(path) ?? 0) >= turns / 2;
  });
  return grown.map(([path]) => path);
}
