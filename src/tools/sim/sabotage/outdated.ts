import { KeptCopies } from '../../../core/server/kept-copies.js';
import { EntryApplier } from '../../../core/server/entry-applier.js';
import { LogMarks } from '../../../core/view-leader/failures/log-marks.js';
import { NextView } from '../../../core/view-leader/next-view.js';
import { WriteFloors } from '../../../core/view-leader/failures/write-floors.js';
import { wrap } from './patch.js';
import type { Sabotage } from './sabotage.js';

/** Sabotages of the rules for disks that return older. */
export const OUTDATED: readonly Sabotage[] = [
  {
    name: 'marks-unreported',
    breaks: 'D1: the view leader forgets how far the servers said that a log had come',
    outdated: true,
    install: () => wrap(LogMarks.prototype, 'onHeartbeat', () => undefined),
  },
  {
    name: 'marks-unstored',
    breaks: 'D1: a server that starts judges its copies by an old mark',
    outdated: true,
    install: () => wrap(NextView.prototype, 'storeMark', () => undefined),
  },
  {
    name: 'sound-replica-leaves',
    breaks: 'D2: a set is left to outdated replicas, while the sound one is late',
    outdated: true,
    install: () => wrap(LogMarks.prototype, 'reaches', () => true),
  },
  {
    name: 'evidence-overwritten',
    breaks: 'D2: a learner is copied again although only it has some writes',
    outdated: true,
    install: () => wrap(KeptCopies.prototype, 'isMissedBy', () => false),
  },
  {
    name: 'evidence-deleted',
    breaks: 'D2: a server that was replaced drops its copy without asking the replicas',
    outdated: true,
    install: () => wrap(KeptCopies.prototype, 'isInDoubt', () => false),
  },
  {
    name: 'commits-unlogged',
    breaks: 'D2: after a power loss, a copy cannot prove that its last writes were committed',
    outdated: true,
    install: () => wrap(EntryApplier.prototype, 'logCommits', () => undefined),
  },
  {
    name: 'last-of-three-writes',
    breaks: 'D2: a set of three continues on one disk by itself',
    outdated: true,
    install: () => wrap(WriteFloors.prototype, 'mayFall', () => true),
  },
];
