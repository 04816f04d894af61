// Small files, such as keys and tokens. A file under its name is always complete. The functions are
// synchronous, so that Ctrl-C cannot terminate the process between two steps.
import { randomBytes } from 'node:crypto';
import {
  closeSync,
  existsSync,
  fsyncSync,
  lstatSync,
  openSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { dirname } from 'node:path';

import { CommandError, Exit } from '../exit-code.js';

export interface WholeFile {
  readonly path: string;
  readonly text: string;
  /** Default: only the owner may read and write. */
  readonly mode?: number;
}

/** Returns the text of a file without a byte order mark. Throws unless it is UTF-8. */
export function readText(path: string): string {
  try {
    return new TextDecoder('utf-8', { fatal: true }).decode(readFileSync(path));
  } catch (error) {
    if ('syscall' in (error as Error)) throw Object.assign(error as Error, { path });
    throw CommandError.usage(`${path} is not UTF-8`, 'save it in that encoding');
  }
}

/** Writes the files durably, and replaces existing ones. If one cannot be written, none changes. */
export function writeFiles(...files: readonly WholeFile[]): void {
  withDrafts(files, (draft, path) => {
    renameSync(draft, path);
    const directory = openSync(dirname(path), 'r');
    try {
      fsyncSync(directory);
    } finally {
      closeSync(directory);
    }
  });
}

/** Throws if the file cannot be written now. A command calls it before it changes the cluster. */
export function checkWritable(path: string): void {
  withDrafts([{ path, text: '\n' }], () => undefined);
}

/** Returns a name beside `path` for a file that is not complete yet. */
export function draftOf(path: string): string {
  return `${path}.${randomBytes(4).toString('hex')}.partial`;
}

/** Returns an error about the draft of `path` as one about that file, or its missing directory. */
export function errorOfDraft(path: string, error: NodeJS.ErrnoException): Error {
  return Object.assign(error, { path: error.code === 'ENOENT' ? `${dirname(path)}/` : path });
}

export function refuseExisting(path: string): void {
  if (lstatSync(path, { throwIfNoEntry: false }) !== undefined) throw existing(path);
}

/** Returns the error for a command that would replace a file. */
export function existing(name: string): CommandError {
  const hint = 'nothing was changed; name another file';
  return new CommandError('FILE_EXISTS', `${name} exists`, hint, Exit.Refused);
}

/** Writes all drafts, passes each to `use`, and removes those that are left. */
function withDrafts(files: readonly WholeFile[], use: (draft: string, path: string) => void): void {
  const drafts = files.map((file) => ({ ...file, draft: draftOf(file.path) }));
  for (const { path } of files) {
    if (statSync(path, { throwIfNoEntry: false })?.isFile() !== false) continue;
    // The draft would replace a device or a named pipe.
    const hint = 'name a regular file; nothing was written';
    throw new CommandError('NOT_A_FILE', `${path} is not a regular file`, hint, Exit.Refused);
  }
  let current = '';
  try {
    for (const { path, draft, text, mode = 0o600 } of drafts) {
      current = path;
      writeFileSync(draft, text, { mode, flag: 'wx', flush: true });
    }
    for (const { path, draft } of drafts) use(draft, (current = path));
  } catch (error) {
    throw errorOfDraft(current, error as NodeJS.ErrnoException);
  } finally {
    for (const { draft } of drafts) if (existsSync(draft)) rmSync(draft);
  }
}
