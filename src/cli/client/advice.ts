// Shows the commands in problems and errors so that they can be run as they are printed.
import type { Command } from 'commander';

import { shellLine } from '../../core/common/advice.js';
import { type Explanation, sentenceOf } from '../../core/reports/problem-texts.js';
import { escapeLine } from '../../runtime/escapes.js';

/** The options that select a cluster and a user. */
const OF_TARGET = /^--(?:leader|server|data-dir|certs-dir|user|token-file|config)$/;
const NEEDS_TARGET = /^kvs-client (?!cert|backup keygen|backup verify)/;

/** Returns the flags that led to this cluster, without which a command would reach another one. */
export function clusterFlags(command: string, program: Command): string[] {
  return (NEEDS_TARGET.test(command) ? program.options : []).flatMap((option) => {
    const [name, flag = ''] = [option.attributeName(), option.long];
    const isGiven = OF_TARGET.test(flag) && program.getOptionValueSource(name) === 'cli';
    return isGiven ? [flag, String(program.getOptionValue(name))] : [];
  });
}

/** Adds `clusterFlags` to the commands of a text, which backticks mark. */
export function withClusterFlags(text: string, program: Command): string {
  return text.replace(/`([^`]+)`/g, (whole, command: string) => {
    const flags = clusterFlags(command, program);
    return flags.length === 0 ? whole : `\`${command} ${shellLine(flags)}\``;
  });
}

/** Returns a problem as a label and a text for each line. A step with a command has its own. */
export function warningLines({ summary, detail, steps }: Explanation): string[][] {
  const lines = [sentenceOf({ summary, detail, steps: [] })];
  for (const step of steps) {
    const begins = step.endsWith('`') || lines.at(-1)!.endsWith('`');
    lines.push(begins ? step : `${lines.pop()}; ${step}`);
  }
  return lines
    .map(escapeLine)
    .map((line, at) => (at === 0 ? ['warning', line] : ['', `  ${line}`]));
}
