// Shows the commands in warnings and errors so that they can be run as they are printed.
import type { Command } from 'commander';

import { clausesOf, shellLine } from '../core/common/advice.js';
import { escapeLine } from '../runtime/escapes.js';

/** The options that select a cluster and a user. */
const OF_TARGET = /^--(?:leader|server|data-dir|certs-dir|user|token-file|config)$/;
const NEEDS_TARGET = /`(kvs-client (?!cert|backup keygen|backup verify)[^`]+)`/g;

/** Adds the flags that led to this cluster to advised commands, or they would reach another one. */
export function withClusterFlags(text: string, program: Command): string {
  const flags = program.options.flatMap((option) => {
    const [name, flag = ''] = [option.attributeName(), option.long];
    const isGiven = OF_TARGET.test(flag) && program.getOptionValueSource(name) === 'cli';
    return isGiven ? [flag, String(program.getOptionValue(name))] : [];
  });
  if (flags.length === 0) return text;
  return text.replace(NEEDS_TARGET, (_, command: string) => `\`${command} ${shellLine(flags)}\``);
}

/** Returns a warning as a label and a text for each line. Each remedy begins a line. */
export function warningLines(warning: string): string[][] {
  const lines: string[] = [];
  for (const clause of clausesOf(escapeLine(warning))) {
    const begins = lines.length === 0 || clause.endsWith('`') || lines.at(-1)!.endsWith('`');
    lines.push(begins ? clause : `${lines.pop()}; ${clause}`);
  }
  return lines.map((line, at) => (at === 0 ? ['warning', line] : ['', `  ${line}`]));
}
