import { BACKUPS } from './backups.js';
import { CALL_ORDER } from './call-order.js';
import { CAUSAL } from './causal.js';
import { CAUSAL_CLOCKS } from './causal-clocks.js';
import { CHANGES } from './changes.js';
import { CHECKOUTS } from './checkouts.js';
import { CLOCKS } from './clocks.js';
import { COMMIT } from './commit.js';
import { ELECTION } from './election.js';
import { IDENTITY } from './identity.js';
import { LIBRARY } from './library.js';
import { LIVENESS } from './liveness.js';
import { REACH } from './reach.js';
import { OPERATORS } from './operators.js';
import { ORDERED } from './ordered.js';
import { OUTDATED } from './outdated.js';
import { PERMISSIONS } from './permissions.js';
import { RANGES } from './ranges.js';
import { REPLICATION } from './replication.js';
import type { Sabotage } from './sabotage.js';
import { SHARING } from './sharing.js';
import { SLOWNESS } from './slowness.js';
import { SPACE } from './space.js';
import { STORAGE } from './storage.js';
import { TRUST } from './trust.js';
import { VIEWS } from './views.js';
import { WATCHES } from './watches.js';

export const SABOTAGES: readonly Sabotage[] = [
  ...REPLICATION,
  ...VIEWS,
  ...ELECTION,
  ...IDENTITY,
  ...COMMIT,
  ...CHECKOUTS,
  ...STORAGE,
  ...SPACE,
  ...SHARING,
  ...CHANGES,
  ...CAUSAL,
  ...CLOCKS,
  ...CAUSAL_CLOCKS,
  ...TRUST,
  ...REACH,
  ...LIVENESS,
  ...SLOWNESS,
  ...OPERATORS,
  ...OUTDATED,
  ...ORDERED,
  ...WATCHES,
  ...PERMISSIONS,
  ...CALL_ORDER,
  ...RANGES,
  ...BACKUPS,
  ...LIBRARY,
];
