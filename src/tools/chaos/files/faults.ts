import { Buffer } from 'node:buffer';
import { readdirSync, readFileSync, rmSync, statSync, truncateSync, writeFileSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';

import type { FAULTS } from '../coverage.js';

export type FileFault = (typeof FAULTS.files)[number];

const BLOCK_BYTES = 4096;
/** More than the content of any file here. The rest of a log's segment is empty. */
const MOST_BYTES = 2 * 1024 * 1024;
/** A failing call also fails for this number of later files of the kind. */
const LATER_FILES = 20;
const WRITES = 'write,pwrite64,writev,pwritev,ftruncate,fsync,fdatasync';
/** The system calls that fail, and their error. */
const FAILING: Partial<Record<FileFault, readonly [string, string]>> = {
  'read error': ['read,pread64,readv,preadv', 'EIO'],
  'write error': [WRITES, 'EIO'],
  'no space': [WRITES, 'ENOSPC'],
};

/** Returns the paths of the files below `directory`, relative to it. */
export function filesIn(directory: string): string[] {
  const names = readdirSync(directory, { recursive: true, encoding: 'utf8' });
  return names.filter((name) => statSync(join(directory, name)).isFile()).toSorted();
}

export function kindOf(file: string): string {
  return file.replace(/\d+/g, 'N');
}

/**
 * Returns the command that runs a program whose calls on this kind of file fail, or []. Each thread
 * counts its calls from 1.
 */
export function failingCalls(fault: FileFault, path: string, fromCall: number): string[] {
  const [calls, code] = FAILING[fault] ?? [];
  if (calls === undefined) return [];
  const later = Array.from({ length: LATER_FILES }, (_, step) =>
    basename(path).replace(/\d+/, (number) => `${+number + step}`.padStart(number.length, '0')),
  );
  // Some files are written under another name, and then renamed.
  const drafts =
    basename(path) === 'CURRENT' ? later.map((_, at) => `${at}.dbtmp`.padStart(12, '0')) : [];
  const names = new Set([...later, ...drafts, `${basename(path)}.new`]);
  const paths = Array.from(names).flatMap((name) => ['-P', join(dirname(path), name)]);
  const inject = `inject=${calls}:error=${code}:when=${fromCall}+`;
  // With -D the program is the child of this process, so signals reach it.
  const quiet = ['-D', '-f', '--seccomp-bpf', '--quiet=all', '-o', '/dev/null'];
  return ['strace', ...quiet, '-e', `trace=${calls}`, '-e', inject, ...paths];
}

/**
 * Damages a file at the share `place` of its content. `older`: the path of its former version.
 * Returns the number of bytes that are intact after the damaged ones.
 */
export function damage(fault: FileFault, path: string, place: number, older?: string): number {
  const bytes = readFileSync(path).subarray(0, MOST_BYTES);
  const length = path.endsWith('.log')
    ? bytes.findLastIndex((byte) => byte !== 0) + 1
    : bytes.length;
  const bit = Math.floor(place * length * 8);
  const at = Math.floor(bit / 8);
  if (fault === 'missing') rmSync(path);
  else if (fault === 'truncated') truncateSync(path, at);
  else if (fault === 'older version') {
    writeFileSync(path, older === undefined ? '' : readFileSync(older).subarray(0, MOST_BYTES));
  } else if (fault === 'flipped bit' || fault === 'zeroed block') {
    const start = at - (at % BLOCK_BYTES);
    const end = fault === 'flipped bit' ? at + 1 : start + BLOCK_BYTES;
    const changed = Buffer.concat([bytes], Math.max(1, bytes.length));
    if (fault === 'flipped bit') changed[at]! ^= 1 << (bit % 8);
    else changed.fill(0, start, Math.min(end, changed.length));
    writeFileSync(path, changed, { flag: 'r+' });
    return Math.max(0, length - end);
  }
  return 0;
}
