import { hostname } from 'node:os';

import { BOOT_PREFIX } from '../core/view/failure-domains.js';
import { readSystemFile } from './system-files.js';

const BOOT_ID = '/proc/sys/kernel/random/boot_id';
/** Hexadecimal digits of the boot id in a name: 48 random bits. */
const BOOT_DIGITS = 12;

/**
 * Names the running kernel. Its containers share the boot id, but not the host name or an address,
 * and clones of a virtual machine may share the host name and `/etc/machine-id`.
 */
export function thisMachine(): string {
  // Only Linux has a boot id.
  const id = readSystemFile(BOOT_ID).trim().replaceAll('-', '');
  return id === '' ? hostname() : BOOT_PREFIX + id.slice(0, BOOT_DIGITS);
}
