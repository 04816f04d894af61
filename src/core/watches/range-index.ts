import type { Key } from '../common/ids.js';
import type { Change, KeyRange } from '../common/ordered.js';
import { meets, isBefore } from '../records/range-lists.js';

interface Ranged {
  readonly range: KeyRange;
}

interface Node<T> {
  readonly item: T;
  readonly start: Key;
  /** Orders items with the same start. */
  readonly serial: number;
  left: Node<T> | null;
  right: Node<T> | null;
  height: number;
  /** The last end of a range in this subtree; '' if one has no end. */
  lastEnd: Key;
}

/**
 * Finds the items whose range has one of some keys, without looking at the others. It is an
 * interval tree (Cormen et al., Introduction to Algorithms, 3rd ed., §14.3) with AVL balancing,
 * whose depth no order of insertions can raise.
 */
export class RangeIndex<T extends Ranged> {
  private root: Node<T> | null = null;
  private readonly nodes = new Map<T, Node<T>>();
  private lastSerial = 0;

  add(item: T): void {
    const { start, end: lastEnd } = item.range;
    this.lastSerial += 1;
    const serial = this.lastSerial;
    const node = { item, start, serial, left: null, right: null, height: 1, lastEnd };
    this.nodes.set(item, node);
    this.root = including(this.root, node);
  }

  delete(item: T): void {
    const node = this.nodes.get(item);
    if (node === undefined) return;
    this.nodes.delete(item);
    this.root = without(this.root!, node);
  }

  /** Like `find`, and also returns the items that meet a deleted range. */
  concernedBy({ versions, deleted }: Pick<Change, 'versions' | 'deleted'>): T[] {
    const found = this.find(versions);
    if (deleted === undefined) return found;
    const all = new Set(found);
    for (const item of this.nodes.keys()) if (meets(deleted, item.range)) all.add(item);
    return Array.from(all);
  }

  /** Returns each item once, however many of the keys its range has. */
  find(changed: readonly { readonly key: Key }[]): T[] {
    const found: T[] = [];
    if (this.root === null) return found;
    const keys = changed.map(({ key }) => key).toSorted();
    const search = (node: Node<T> | null, from: number): void => {
      if (node === null || from === keys.length || !isBefore(keys[from]!, node.lastEnd)) return;
      search(node.left, from);
      const first = firstFrom(keys, node.start, from);
      if (first < keys.length && isBefore(keys[first]!, node.item.range.end)) found.push(node.item);
      search(node.right, first);
    };
    search(this.root, 0);
    return found;
  }
}

/** Returns the index of the first key that is not before `start`, at least `from`. */
function firstFrom(keys: readonly Key[], start: Key, from: number): number {
  let low = from;
  let high = keys.length;
  while (low < high) {
    const middle = (low + high) >>> 1;
    if (keys[middle]! < start) low = middle + 1;
    else high = middle;
  }
  return low;
}

function isLeftOf<T>(node: Node<T>, other: Node<T>): boolean {
  return node.start === other.start ? node.serial < other.serial : node.start < other.start;
}

function including<T extends Ranged>(tree: Node<T> | null, node: Node<T>): Node<T> {
  if (tree === null) return node;
  if (isLeftOf(node, tree)) tree.left = including(tree.left, node);
  else tree.right = including(tree.right, node);
  return balanced(tree);
}

function without<T extends Ranged>(tree: Node<T>, node: Node<T>): Node<T> | null {
  if (tree !== node) {
    if (isLeftOf(node, tree)) tree.left = without(tree.left!, node);
    else tree.right = without(tree.right!, node);
    return balanced(tree);
  }
  if (tree.left === null || tree.right === null) return tree.left ?? tree.right;
  let next = tree.right;
  while (next.left !== null) next = next.left;
  next.right = without(tree.right, next);
  next.left = tree.left;
  return balanced(next);
}

/** Returns the height of the right subtree minus that of the left one. */
function balanceFactorOf<T>({ left, right }: Node<T>): number {
  return (right?.height ?? 0) - (left?.height ?? 0);
}

function balanced<T extends Ranged>(tree: Node<T>): Node<T> {
  const factor = balanceFactorOf(tree);
  if (Math.abs(factor) < 2) return updated(tree);
  const [high, low] = factor > 0 ? (['right', 'left'] as const) : (['left', 'right'] as const);
  if (balanceFactorOf(tree[high]!) * factor < 0) tree[high] = rotated(tree[high]!, low, high);
  return rotated(tree, high, low);
}

/** Makes the child on the side `high` the root. */
function rotated<T extends Ranged>(
  tree: Node<T>,
  high: 'left' | 'right',
  low: 'left' | 'right',
): Node<T> {
  const child = tree[high]!;
  tree[high] = child[low];
  child[low] = updated(tree);
  return updated(child);
}

function updated<T extends Ranged>(node: Node<T>): Node<T> {
  const { left, right, item } = node;
  node.height = 1 + Math.max(left?.height ?? 0, right?.height ?? 0);
  node.lastEnd = laterEnd(laterEnd(item.range.end, left), right);
  return node;
}

function laterEnd<T>(end: Key, tree: Node<T> | null): Key {
  return tree !== null && end !== '' && isBefore(end, tree.lastEnd) ? tree.lastEnd : end;
}
