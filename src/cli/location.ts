import { readFileSync } from 'node:fs';
import { hostname } from 'node:os';

import { type Command, InvalidArgumentError, type OptionValues } from 'commander';

import { BOOT_PREFIX, type FailureDomains } from '../core/view/failure-domains.js';
import { setting } from './options.js';

const BOOT_ID = '/proc/sys/kernel/random/boot_id';
/** Hexadecimal digits of the boot id in a name: 48 random bits. */
const BOOT_DIGITS = 12;
const NAME_BYTES = 255;

/** Adds the options that name the failure domains of a daemon. */
export function addLocationOptions(program: Command): void {
  program
    .addOption(
      setting('--zone <name>', 'zone of this process; copies are spread over zones first')
        .argParser(domainName)
        .default(''),
    )
    .addOption(
      setting(
        '--machine <name>',
        'machine of this process; copies are spread over machines; default: from the boot id of ' +
          'the kernel, or else the host name',
      ).argParser(domainName),
    );
}

export function locationOptions({ zone, machine }: OptionValues): FailureDomains {
  return { zone, machine: machine || thisMachine() };
}

function domainName(text: string): string {
  if (Buffer.byteLength(text) <= NAME_BYTES) return text;
  throw new InvalidArgumentError(`Write a name of at most ${NAME_BYTES} bytes.`);
}

/**
 * Names the running kernel. Its containers share the boot id, but not the host name or an address,
 * and clones of a virtual machine may share the host name and `/etc/machine-id`.
 */
function thisMachine(): string {
  try {
    const id = readFileSync(BOOT_ID, 'utf8').trim().replaceAll('-', '');
    return id === '' ? hostname() : BOOT_PREFIX + id.slice(0, BOOT_DIGITS);
  } catch {
    // Only Linux has a boot id.
    return hostname();
  }
}
