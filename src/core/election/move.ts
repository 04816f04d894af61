import { shellLine } from '../common/advice.js';
import type { StoreRecord } from './record.js';

/** A view store and its present record. */
export interface Place {
  readonly name: string;
  readonly record: StoreRecord;
}

export type MoveStep =
  /** Write `record` by compare-and-set: `fence` to the former store, the others to the new one. */
  | { readonly kind: 'mark' | 'fence' | 'copy'; readonly record: StoreRecord }
  | { readonly kind: 'done' }
  | { readonly kind: 'refused'; readonly why: string; readonly hint: string };

/**
 * Returns the next step of a move between two stores. It depends on their records alone, so a move
 * resumes after a crash. The former store is fenced before the copy, so at most one store accepts
 * epochs. One name may stand for several stores, as a path does on several machines. So the new
 * store is first marked with `random`, a positive integer, and the fence refers to that mark.
 */
export function nextMoveStep(from: Place, to: Place, random: number): MoveStep {
  const { view, movedTo, moves } = from.record;
  const there = to.record.view?.clusterId;
  if (view === null) return refused(`${from.name} holds no cluster to move`, 'check --move-from');
  if (there !== undefined && there !== view.clusterId) {
    return refused(`${to.name} holds another cluster, ${there}`, 'name an empty --view-store');
  }
  const mark = to.record.moves;
  const isThere = there !== undefined && to.record.movedTo === '';
  if (movedTo === '') {
    if (isThere) {
      const hint =
        'if the store in --move-from is an old copy, omit --move-from; else name an empty ' +
        '--view-store';
      return refused(`both ${from.name} and ${to.name} hold this cluster`, hint);
    }
    if (mark <= moves) {
      return { kind: 'mark', record: { ...to.record, stamp: 'mark', moves: moves + random } };
    }
    const fence = { active: null, leaders: [], movedTo: to.name, moves: mark + 1 };
    return { kind: 'fence', record: { ...from.record, ...fence, stamp: 'fence' } };
  }
  if (isThere) return { kind: 'done' };
  const last = to.record.movedTo !== '' && mark > moves ? to : from;
  if (last === to || movedTo !== to.name) {
    const options = ['--view-store', last.record.movedTo, '--move-from', last.name];
    const hint = `use ${shellLine(options)}`;
    return refused(`the cluster has moved from ${last.name} to ${last.record.movedTo}`, hint);
  }
  if (mark + 1 !== moves) {
    const why =
      `the cluster's configuration was moved to ${to.name}, but is missing there: that address ` +
      'now points to another store, or the store has lost its data';
    return refused(
      why,
      'point --view-store at the store that has the configuration; if that is lost, point it ' +
        'at an empty store and add --recover',
    );
  }
  return { kind: 'copy', record: { ...from.record, stamp: 'copy', movedTo: '' } };
}

function refused(why: string, hint: string): MoveStep {
  return { kind: 'refused', why, hint };
}
