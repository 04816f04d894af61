/** Returns the index of the first row that is beyond a place; all later ones are, too. */
export function beyond<Row>(rows: readonly Row[], isBeyond: (row: Row) => boolean): number {
  let [low, high] = [0, rows.length];
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (isBeyond(rows[middle]!)) high = middle;
    else low = middle + 1;
  }
  return low;
}
