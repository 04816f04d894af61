import { execFile } from 'node:child_process';
import process from 'node:process';

import { abortedError } from '../client/signals.js';
import { KvsError } from '../runtime/kvs-error.js';
import { assertInstalled, type Attachment } from './attachment.js';
import { BACKUP_PROGRAM } from './programs.js';
import { backupVariables } from './surroundings.js';

/** The output names up to 10,000 damaged keys. */
const OUTPUT_BYTES = 64 * 2 ** 20;

interface Written {
  readonly file: string;
  readonly records: number;
  readonly bytes: number;
}

/** Runs `kvs-client backup` as a process, so that the application's event loop stays free. */
export function runBackup(
  { address, route }: Attachment,
  target: string,
  options: {
    keep: number | undefined;
    keyFile: string | undefined;
    timeoutMs: number;
    signal: AbortSignal;
  },
): Promise<Written> {
  assertInstalled(BACKUP_PROGRAM);
  const { keep, keyFile, timeoutMs, signal } = options;
  const args = [BACKUP_PROGRAM, route.name, route.folder];
  args.push(`--leader=${address}`, `--timeout=${timeoutMs}ms`, '-o', 'json');
  args.push('backup', /^-|^(?:verify|keygen)$/.test(target) ? `./${target}` : target);
  if (keep !== undefined) args.push(`--keep=${keep}`);
  if (keyFile !== undefined) args.push(`--backup-key-file=${keyFile}`);
  return new Promise((resolve, reject) => {
    const abort = (): void => void child.kill('SIGINT');
    const child = execFile(
      process.execPath,
      args,
      { env: backupVariables(), maxBuffer: OUTPUT_BYTES },
      (ending, stdout, stderr) => {
        signal.removeEventListener('abort', abort);
        const { error, file, records, bytes, damaged } =
          lastObjectOf(stdout) ?? lastObjectOf(stderr) ?? {};
        if (ending === null) resolve({ file, records, bytes });
        else if (signal.aborted) reject(abortedError(signal, false));
        else if (error !== undefined) {
          const code = error.code === 'USAGE' ? 'INVALID' : error.code;
          reject(KvsError.ofProcess(code, error.message, error.hint));
        } else if (damaged > 0) {
          const what = `${file} was written, but is incomplete: ${stderr.split('\n', 1)}`;
          reject(
            KvsError.ofProcess(
              'DAMAGED',
              what,
              'overwrite or delete the damaged keys, then back up again',
            ),
          );
        } else reject(KvsError.ofProcess('FAILED', ending.message, 'make the backup again'));
      },
    );
    signal.addEventListener('abort', abort);
  });
}

function lastObjectOf(text: string) {
  try {
    return JSON.parse(text.trim().split('\n').at(-1)!);
  } catch {
    return null;
  }
}
