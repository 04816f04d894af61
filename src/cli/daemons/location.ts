import { InvalidArgumentError, type OptionValues } from 'commander';

import type { FailureDomains } from '../../core/view/failure-domains.js';
import { thisMachine } from '../../runtime/machine-name.js';
import { type Program } from '../options.js';

const NAME_BYTES = 255;

/** Adds the options that name the failure domains of a daemon. */
export function addLocationOptions(program: Program): void {
  program
    .setting('--zone <name>', 'zone of this process; copies are spread over zones first', {
      parse: domainName,
      usual: '',
    })
    .setting(
      '--machine <name>',
      'machine of this process; copies are spread over machines; default: from the boot id of ' +
        'the kernel, or else the host name',
      { parse: domainName },
    );
}

export function locationOptions({ zone, machine }: OptionValues): FailureDomains {
  return { zone, machine: machine || thisMachine() };
}

function domainName(text: string): string {
  if (Buffer.byteLength(text) <= NAME_BYTES) return text;
  throw new InvalidArgumentError(`Write a name of at most ${NAME_BYTES} bytes.`);
}
