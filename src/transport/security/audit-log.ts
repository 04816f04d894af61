import { createHash } from 'node:crypto';

import { CODE_FIELD, STATUS, STATUS_NAMES } from '../grpc/call-error.js';
import { KvsError } from '../../runtime/kvs-error.js';
import type { Logger } from '../../runtime/logger.js';
import { LoggedProblem } from '../../runtime/logged-problem.js';
import { type Identity, Role, STRANGERS } from './identity.js';
import { RotatedFile, type RotationOptions } from './rotated-file.js';
import type { ServiceError } from '../grpc/handlers.js';

/** Equal refusals of this time share a line, ms. */
const REPEATED_MS = 1000;
/** Different refusals of `REPEATED_MS` that have lines of their own. */
const MOST_REFUSALS = 1000;
/** Part of them that one user may cause. */
const MOST_OF_USER = 20;
/** Part that all unknown senders together may cause, because one can have many addresses. */
const MOST_UNKNOWN = 50;
/**
 * Characters of a line's subject. Only the arguments of an administrator can be longer, because the
 * keys of an operation are shortened.
 */
export const MOST_SUBJECT = 64 * 1024;
/** The part of a gRPC path before the name of the method. */
const SERVICE = /^\/[\w.]+\/(?=\w+$)/;
/** Characters of a method's name that are written, because a client may request any page. */
const MOST_NAME = 100;
const USER = ',"user":"';
const OTHERS = '"user":"","from":""';

/** Equal refusals. `time`: of the first one. */
interface Refusals {
  readonly time: string;
  count: number;
}

/** Command-line options of both daemons. */
export interface AuditOptions {
  /** Absent: no audit log. */
  readonly audit?: RotationOptions;
}

/**
 * The record of all changes and of all requests that were refused for lack of an identity or a
 * permission: one JSON object a line. It holds no values and no secrets.
 */
export class AuditLog {
  private readonly file: RotatedFile;
  /** Refusals since the timer was started, by the text of their line. */
  private readonly refusals = new Map<string, Refusals>();
  /** Number of lines in `refusals`, by user; unknown senders share one. */
  private readonly origins = new Map<string, number>();
  private timer: NodeJS.Timeout | null = null;
  private timeMs = 0;
  private timeText = '';

  /** Throws `NO_ACCESS` if the file cannot be written. */
  constructor(options: RotationOptions, log: Logger) {
    const { file } = options;
    const [failure, loss] = [new LoggedProblem(log), new LoggedProblem(log)];
    try {
      this.file = new RotatedFile(options, {
        onFailure: ({ message }) => {
          failure.report('error', `the audit log cannot be written: ${message}`);
        },
        onRecovery: () => failure.resolve('the audit log can be written again'),
        onLoss: () => {
          loss.report('error', 'lines of the audit log are dropped: its disk does not work');
        },
        lossLine: (lost) => {
          loss.resolve(`the audit log is complete again; ${lost} lines were dropped`);
          return `{"time":"${this.now()}","outcome":"LOST","lost":${lost}}\n`;
        },
        ownerOf: ownerOfLine,
      });
    } catch (error) {
      const { message } = error as Error;
      const hint = 'name a file that this user may write with --audit-log';
      throw KvsError.ofProcess('NO_ACCESS', `cannot write ${file}: ${message}`, hint, error);
    }
  }

  /** The state of the file, for metrics. */
  get state(): Readonly<Pick<RotatedFile, 'fullness' | 'isStalled' | 'dropped'>> {
    return this.file;
  }

  /**
   * `origin`: see `originOf`. `subject` and `more`: further members as JSON text, each after a
   * comma. The caller writes the text, because that takes a fraction of the time of
   * `JSON.stringify`.
   */
  write(origin: string, method: string, subject: string, outcome: string, more = ''): void {
    const shown = subject.length <= MOST_SUBJECT ? subject : hashed(subject);
    const begin = `{"time":"${this.now()}",${origin},"method":"${method}"${shown}`;
    this.file.write(`${begin},"outcome":"${outcome}"${more}}\n`);
  }

  /**
   * True while the user's requests must be refused, because its lines come faster than they are
   * written. If lines were dropped instead, a user could hide a change among many others.
   */
  readonly isBehind = (user: string): boolean => this.file.isBehind(user);

  /**
   * Records that a request was refused. Equal refusals of a second share a line, which is written
   * at its end, because a client without any permission could otherwise fill all files and so
   * remove the lines of an earlier attack. `subject`: as for `write`.
   */
  readonly refuse = (
    sender: Identity,
    method: string,
    error: Partial<ServiceError>,
    subject = '',
  ): void => {
    const reason = JSON.stringify(error.details ?? '');
    const name = JSON.stringify(method.replace(SERVICE, '').slice(0, MOST_NAME));
    const outcome = `"outcome":"${outcomeOf(error)}","reason":${reason}`;
    const text = `${originOf(sender)},"method":${name}${subject},${outcome}`;
    const refusals = this.refusals.get(text) ?? this.newRefusals(sender, text);
    refusals.count += 1;
    this.timer ??= setTimeout(() => this.writeRefusals(), REPEATED_MS);
  };

  /** Returns the line for a new text. Beyond the limits, different refusals share one. */
  private newRefusals(sender: Identity, text: string): Refusals {
    const { origins, refusals } = this;
    const isUnknown = sender.role === Role.Unknown;
    // Without the address, because a user can have many.
    const origin = isUnknown ? OTHERS : originOf({ ...sender, address: '' });
    const lines = origins.get(origin) ?? 0;
    const isFull = refusals.size >= MOST_REFUSALS;
    const hasOwn = !isFull && lines < (isUnknown ? MOST_UNKNOWN : MOST_OF_USER);
    const key = hasOwn ? text : `${isFull ? OTHERS : origin},"method":"*"`;
    const known = refusals.get(key);
    if (known !== undefined) return known;
    const made = { time: this.now(), count: 0 };
    refusals.set(key, made);
    if (hasOwn) origins.set(origin, lines + 1);
    return made;
  }

  private writeRefusals(): void {
    if (this.timer !== null) clearTimeout(this.timer);
    this.timer = null;
    for (const [text, { time, count }] of this.refusals) {
      const more = count === 1 ? '' : `,"repeated":${count - 1}`;
      this.file.write(`{"time":"${time}",${text}${more}}\n`);
    }
    this.refusals.clear();
    this.origins.clear();
  }

  /** Writes what waits. */
  async close(): Promise<void> {
    this.writeRefusals();
    await this.file.close();
  }

  /** Returns the time as ISO 8601. The text is kept for a millisecond. */
  private now(): string {
    const now = Date.now();
    if (now !== this.timeMs) {
      this.timeMs = now;
      this.timeText = new Date(now).toISOString();
    }
    return this.timeText;
  }
}

export function auditLogOf({ audit }: AuditOptions, log: Logger): AuditLog | null {
  return audit === undefined ? null : new AuditLog(audit, log);
}

/** Returns the sender's name and address as JSON text, for all lines of a call. */
export function originOf({ name, address }: Identity): string {
  return `"user":${JSON.stringify(name)},"from":${JSON.stringify(address)}`;
}

/** Returns the user that has caused a line. A sender without an identity may claim any name. */
function ownerOfLine(line: string): string {
  if (line.includes('"outcome":"UNAUTHENTICATED"')) return STRANGERS;
  const at = line.indexOf(USER);
  return at < 0 ? '' : line.slice(at + USER.length, line.indexOf('"', at + USER.length));
}

function hashed(subject: string): string {
  const hash = createHash('sha256').update(subject).digest('hex');
  return `,"characters":${subject.length},"sha256":"${hash}"`;
}

/** Returns the stable name of an error, or that of its gRPC status. */
export function outcomeOf(error: Partial<ServiceError>): string {
  return error.trailers?.[CODE_FIELD] ?? STATUS_NAMES[error.code ?? STATUS.UNKNOWN]!;
}
