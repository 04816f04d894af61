import { readSystemFile } from './system-files.js';

/** Assumed if the system does not report a limit: the smallest common one. */
const ASSUMED = 1024;
/** Upper limit of connections to one server. */
const MOST_CONNECTIONS = 10_000;

/**
 * Returns the number of connections that a port may accept. Half of the file descriptors stay free
 * for storage and connections to other servers, because a server that cannot open a file must stop.
 */
export function connectionLimit(): number {
  return Math.min(MOST_CONNECTIONS, Math.floor(descriptorLimit() / 2));
}

/** Returns the number of file descriptors that this process may have open. */
export function descriptorLimit(): number {
  const limits = readSystemFile('/proc/self/limits');
  const soft = /^Max open files +(\d+|unlimited)/m.exec(limits)?.[1];
  return soft === 'unlimited' ? Infinity : Number(soft ?? ASSUMED);
}
