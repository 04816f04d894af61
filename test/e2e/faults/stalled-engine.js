// Preloaded into a server: SIGUSR2 stalls its storage engine, and the next SIGUSR2 resumes it. The
// write-ahead log keeps its speed, as on a disk that is too slow only for the compactions.
import { once } from 'node:events';
import process from 'node:process';

import { StoredRows } from '../../../dist/storage/engine/stored-rows.js';

let isStalled = false;
process.on('SIGUSR2', () => (isStalled = !isStalled));

const { drain } = StoredRows.prototype;
StoredRows.prototype.drain = async function (...args) {
  if (isStalled) await once(process, 'SIGUSR2');
  return drain.apply(this, args);
};
