// Joins the declaration files that tsc has written into one for each entry, with API Extractor.
import { cpSync, mkdirSync, readFileSync, statSync, symlinkSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';

import {
  CompilerState,
  Extractor,
  ExtractorConfig,
  ExtractorLogLevel,
  type ExtractorMessage,
} from '@microsoft/api-extractor';

const ROOT = resolve(import.meta.dirname, '../..');
const CLIENT = 'dist/client/index';

const isDeclaration = (path: string): boolean =>
  path.endsWith('.d.ts') || statSync(path).isDirectory();
/** Hides the note on the compiler's version. Warnings and errors are printed. */
const messageCallback = (message: ExtractorMessage): boolean =>
  (message.handled = message.logLevel === 'info');

/** Returns pairs of an entry and its declarations. The entries share one run of the compiler. */
function extract(directory: string, entries: readonly string[]): [string, string][] {
  const paths = entries.map((entry) => join(directory, `${entry}.d.ts`));
  const compilerOptions = {
    module: 'preserve',
    lib: ['es2025'],
    types: ['node'],
    typeRoots: [join(ROOT, 'node_modules/@types')],
    skipLibCheck: true,
  };
  const output = join(directory, 'joined.d.ts');
  const configs = paths.map((mainEntryPointFilePath) =>
    ExtractorConfig.prepare({
      configObjectFullPath: undefined,
      packageJsonFullPath: join(directory, 'package.json'),
      configObject: {
        projectFolder: directory,
        mainEntryPointFilePath,
        compiler: { overrideTsconfig: { compilerOptions, files: paths } },
        dtsRollup: { enabled: true, untrimmedFilePath: output },
        newlineKind: 'lf',
        messages: { compilerMessageReporting: { default: { logLevel: ExtractorLogLevel.Error } } },
      },
    }),
  );
  const compilerState = CompilerState.create(configs[0]!);
  return entries.map((entry, at) => {
    const { succeeded } = Extractor.invoke(configs[at]!, { compilerState, messageCallback });
    if (!succeeded) throw new Error(`API Extractor has refused ${entry}.d.ts`);
    return [entry, `/// <reference types="node" />\n${readFileSync(output, 'utf8')}`];
  });
}

/**
 * Returns a map from the client's entry and from each of the `others`, such as
 * `dist/embedded/index`, to its declarations, which may import the packages `peers`. Works on a
 * copy in the new `directory`.
 */
export function declarationsOf(
  others: readonly string[],
  peers: readonly string[],
  directory: string,
): Map<string, string> {
  cpSync(join(ROOT, 'dist'), join(directory, 'dist'), { recursive: true, filter: isDeclaration });
  writeFileSync(join(directory, 'package.json'), '{ "name": "kvs", "type": "module" }');
  const client = new Map(extract(directory, [CLIENT]));

  // API Extractor imports the types of a package instead of repeating them, so the client is one.
  const installed = join(directory, 'node_modules/@kvsdb/client');
  mkdirSync(installed, { recursive: true });
  writeFileSync(join(installed, 'index.d.ts'), client.get(CLIENT)!);
  for (const peer of peers) {
    symlinkSync(join(ROOT, 'node_modules', peer), join(directory, 'node_modules', peer));
  }
  writeFileSync(join(directory, `${CLIENT}.d.ts`), "export * from '@kvsdb/client';");
  return new Map([...client, ...extract(directory, others)]);
}
