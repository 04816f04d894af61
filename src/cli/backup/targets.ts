// The places that arguments name: a path, `-`, or `s3://BUCKET/KEY`.
import { statSync } from 'node:fs';
import type { Readable } from 'node:stream';

import { CommandError } from '../exit-code.js';
import type { Terminal } from '../output.js';
import type { S3Bucket } from './s3-bucket.js';
import { newestIn } from './series.js';
import {
  type BackupFolder,
  type BackupSink,
  type BackupSource,
  localFolder,
  localSink,
  localSource,
  streamSink,
  streamSource,
} from './storage.js';

export interface TargetContext {
  readonly stdin: Readable & { readonly isTTY?: boolean };
  readonly stdout: Terminal;
  /** Receives a sentence for the user. */
  readonly note: (text: string) => void;
}

interface S3Address {
  readonly bucket: string;
  readonly key: string;
}

/** Returns null if the target names one backup. Throws for a target that cannot be used. */
export async function folderAt(
  target: string,
  context: TargetContext,
): Promise<BackupFolder | null> {
  if (target === '-') return null;
  const s3 = s3AddressOf(target);
  if (s3 !== null) {
    const isFolder = s3.key === '' || s3.key.endsWith('/');
    return isFolder ? (await bucketOf(s3, context)).folder(s3.key) : null;
  }
  if (target.endsWith('/')) return localFolder(target);
  const isDirectory = statSync(target, { throwIfNoEntry: false })?.isDirectory() === true;
  return isDirectory ? localFolder(`${target}/`) : null;
}

/** Opens a target that is no folder. Refuses a file that exists. */
export async function sinkAt(target: string, context: TargetContext): Promise<BackupSink> {
  if (target === '-') return standardSink(context.stdout);
  const s3 = s3AddressOf(target);
  return s3 === null ? localSink(target) : (await bucketOf(s3, context)).sink(s3.key);
}

/** Returns the backup that a target names; for a folder, the newest. */
export async function sourceAt(target: string, context: TargetContext): Promise<BackupSource> {
  const folder = await folderAt(target, context);
  if (folder !== null) {
    const newest = await newestIn(folder);
    context.note(`the newest backup is ${newest}`);
    return sourceAt(newest, context);
  }
  if (target === '-') {
    refuseTerminal('standard input', context.stdin);
    return streamSource('standard input', context.stdin);
  }
  const s3 = s3AddressOf(target);
  return s3 === null ? localSource(target) : (await bucketOf(s3, context)).source(s3.key);
}

function standardSink(stdout: Terminal): BackupSink {
  refuseTerminal('standard output', stdout);
  // The program's own listener would exit without a message if the reader closes the pipe.
  stdout.removeAllListeners('error');
  return { ...streamSink('standard output', stdout), commit: leaveOpen, abort: leaveOpen };
}

/** Standard output stays open for the other commands of a shell. */
function leaveOpen(): Promise<void> {
  return Promise.resolve();
}

function refuseTerminal(name: string, { isTTY }: { readonly isTTY?: boolean }): void {
  if (isTTY === true)
    throw CommandError.usage(
      `${name} is a terminal, but a backup is binary data`,
      'use a pipe or a file',
    );
}

/** Returns null for a path. Throws for another scheme. */
function s3AddressOf(target: string): S3Address | null {
  const [, bucket, key = ''] = /^s3:\/\/([\w.-]+)(?:\/(.*))?$/is.exec(target) ?? [];
  if (bucket !== undefined) return { bucket, key };
  const hint = 'name a path, s3://BUCKET/KEY, or - for a pipe';
  if (target === '' || /^s3:/i.test(target)) {
    throw CommandError.usage(`"${target}" is not a valid location for a backup`, hint);
  }
  const [scheme] = /^[a-z][a-z\d+.-]*:\/\//i.exec(target) ?? [];
  if (scheme !== undefined)
    throw CommandError.usage(`${scheme} is not supported for backups`, hint);
  return null;
}

/** Loads the S3 library, which takes longer than most commands. */
async function bucketOf({ bucket }: S3Address, { note }: TargetContext): Promise<S3Bucket> {
  return (await import('./s3-bucket.js')).S3Bucket.open(bucket, { note });
}
