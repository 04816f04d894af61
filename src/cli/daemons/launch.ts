import { existsSync } from 'node:fs';
import { hostname } from 'node:os';
import { resolve } from 'node:path';
import process from 'node:process';

import type { Command } from 'commander';

import { commandText } from '../../core/common/advice.js';
import { joinArguments, type Launch, LAUNCH_LIMITS } from '../../core/view/launch.js';
import { CommandError, Exit } from '../exit-code.js';

/**
 * Records the options of `kvs-server` as they are given; call it before they are parsed. The result
 * takes the addresses of the view leader, and returns a launch that depends on neither the working
 * directory nor variables, or undefined if that is too long. No option holds a secret.
 */
export function recordLaunch(program: Command): (leader: string) => Launch | undefined {
  const given = new Map<string, string | undefined>();
  for (const name of program.options.map((option) => option.name())) {
    for (const event of ['option', 'optionEnv']) {
      program.on(`${event}:${name}`, (value?: string) => given.set(name, value));
    }
  }
  return (leader) => {
    for (const option of program.options.filter(({ flags }) => /<(file|directory)>/.test(flags))) {
      const path: string | undefined = program.getOptionValue(option.attributeName());
      if (path) given.set(option.name(), resolve(path));
    }
    for (const option of program.options) {
      if (program.getOptionValue(option.attributeName()) === false) given.delete(option.name());
    }
    const dataDir = given.get('data-dir') ?? '';
    given.set('leader', leader).delete('data-dir');
    const options = Array.from(isManaged() ? [] : given, ([name, value]) => {
      return value === undefined ? `--${name}` : `--${name}=${value}`;
    });
    const fits = [dataDir, ...options].every(
      (one) => Buffer.byteLength(one) <= LAUNCH_LIMITS.bytes,
    );
    const launch = { dataDir, options, host: hostname() };
    return fits && options.length <= LAUNCH_LIMITS.options ? launch : undefined;
  };
}

/** True under systemd and as a container, where a start by hand has another user or other files. */
function isManaged(): boolean {
  return process.env['NOTIFY_SOCKET'] !== undefined || process.pid === 1;
}

/** Returns the error of a server whose directory another one uses. */
export function directoryInUse({ dataDir, options }: Launch): CommandError {
  let number = 2;
  while (existsSync(`${dataDir}-${number}`)) number += 1;
  const another = commandText('kvs-server', ...joinArguments(options, `${dataDir}-${number}`));
  return new CommandError(
    'IN_USE',
    `${dataDir} is in use by another process; nothing was changed`,
    `stop that process first, or give this server its own --data-dir: ${another}`,
    Exit.Refused,
  );
}
