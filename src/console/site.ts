import { readFile } from 'node:fs/promises';
import type { IncomingMessage, ServerResponse } from 'node:http';

import { check } from '../client/arguments.js';
import { Code } from '../core/common/codes.js';
import { Shares } from '../core/common/shares.js';
import { KvsError } from '../runtime/kvs-error.js';
import type { Logger } from '../runtime/logger.js';
import { STATUS } from '../transport/grpc/call-error.js';
import type { Site } from '../transport/http-listener.js';
import type { HeaderFields } from '../transport/http2/hpack.js';
import { type AuditLog, originOf } from '../transport/security/audit-log.js';
import type { Guard } from '../transport/security/guard.js';
import {
  addressOf,
  type Identity,
  ownerOf,
  Role,
  trusted,
  unknown,
  userCalled,
} from '../transport/security/identity.js';
import { Rule } from '../transport/security/rules.js';
import { ApiClient } from './api-client.js';
import type { CallHandler } from './call-handler.js';
import { CHANGES_REQUEST, streamChanges } from './changes.js';
import { CLUSTER_CALLS } from './cluster-calls.js';
import { begin, checkHost, checkOrigin, readJson, sendJson, sendRefusal } from './exchange.js';
import { KEY_CALLS } from './key-calls.js';
import { LOAD_CALLS } from './load-calls.js';
import { LOCK_CALLS } from './lock-calls.js';
import type { CallName, ChangesRequest } from './protocol.js';
import { CONSOLE_RESOURCES, Sessions, takeShare } from './sessions.js';

/** Where `make build` puts the page, seen from `src/console` or any folder of `dist`. */
const BUILT = new URL('../../dist/programs/', import.meta.url);
const FILES: ReadonlyMap<string, readonly [name: string, type: string]> = new Map([
  ['/', ['console.html', 'text/html']],
  ['/console/page.js', ['console.js', 'text/javascript']],
  ['/console/page.css', ['console.css', 'text/css']],
  ['/console/icon.svg', ['console.svg', 'image/svg+xml']],
]);
const API = '/console/api/';
const BEARER = 'Bearer ';
/** A connection on which nothing is sent for this time is closed. A call takes less. */
const SILENT_MS = 20_000;

const ALL_CALLS: { readonly [Name in CallName]: CallHandler<Name> } = {
  ...CLUSTER_CALLS,
  ...LOAD_CALLS,
  ...KEY_CALLS,
  ...LOCK_CALLS,
};
const CALLS = new Map(Object.entries(ALL_CALLS) as [string, CallHandler<CallName>][]);

/** What the console needs of the view leader in its process. */
export interface ConsoleHost {
  /** Actual address of the gRPC port. */
  readonly address: string;
  /** Addresses of the process, whose hosts a browser may name without TLS; '' is ignored. */
  readonly names: readonly string[];
  readonly certsDir: string | undefined;
  /** Refuses with `UNAVAILABLE` if only the active view leader can judge a token. */
  readonly guard: Guard;
  readonly audit: AuditLog | null;
  readonly log: Logger;
}

/** The page of the console and its calls: see docs/decisions/0033. */
export class ConsoleSite implements Site {
  private readonly files = new Map<string, Buffer>();
  private readonly sessions: Sessions;
  private readonly calls = new Shares(CONSOLE_RESOURCES.calls);
  private readonly streams = new Shares(CONSOLE_RESOURCES.streams);

  constructor(private readonly host: ConsoleHost) {
    const { address, certsDir } = host;
    this.sessions = new Sessions((token) => new ApiClient(address, certsDir, token));
  }

  get shares(): Shares[] {
    return [this.sessions.shares, this.calls, this.streams];
  }

  serve(path: string, request: IncomingMessage, response: ServerResponse): void {
    this.route(path, request, response).catch((error: unknown) => {
      if (error instanceof KvsError) return sendRefusal(response, error);
      this.host.log.error(
        { err: error },
        'a call of the console has failed with an internal error',
      );
      const hint = 'see the log of the view leader, and please report it';
      sendRefusal(response, {
        code: 'INTERNAL',
        message: 'the console has an internal error',
        hint,
      });
    });
  }

  close(): void {
    this.sessions.close();
  }

  private async route(path: string, request: IncomingMessage, response: ServerResponse) {
    if (request.socket.destroyed) return;
    // With TLS the browser checks the name, and a page of another name has no token.
    if (this.host.guard.tls === null) checkHost(request, this.host.names);
    const [file, type] = FILES.get(path) ?? [];
    if (file !== undefined && (request.method === 'GET' || request.method === 'HEAD')) {
      // Kept only after a success, because a lack of file descriptors passes.
      if (!this.files.has(file)) this.files.set(file, await readFile(new URL(file, BUILT)));
      begin(response, 200, type!).end(this.files.get(file));
      return;
    }
    const name = path.startsWith(API) ? path.slice(API.length) : '';
    if (name !== 'changes' && !CALLS.has(name)) {
      throw KvsError.ofProcess('NOT_FOUND', 'the console has no such page', 'open / instead');
    }
    checkOrigin(request);
    await this.admit(name, request, response);
  }

  /** Carries out a call with the client of its token, within the shares of its user. */
  private async admit(name: string, request: IncomingMessage, response: ServerResponse) {
    const { sender, token } = this.senderOf(request);
    const owner = ownerOf(sender);
    const giveBack = takeShare(name === 'changes' ? this.streams : this.calls, owner);
    // The response of a pipelined request gets no event if its connection closes before its turn.
    const gone = new AbortController();
    const end = (): void => gone.abort();
    const { socket } = request;
    for (const emitter of [response, socket.setMaxListeners(0)]) emitter.once('close', end);
    gone.signal.addEventListener('abort', () => socket.off('close', end));
    socket.setTimeout(SILENT_MS);
    try {
      await this.sessions.use(token, owner, async (client) => {
        let user = sender;
        if (sender.role === Role.Unknown) {
          await checkToken(client);
          user = userCalled(token.slice(0, token.lastIndexOf('.')), sender.address);
        }
        const body = await readJson(request);
        if (name !== 'changes') return sendJson(response, await this.run(name, body, client, user));
        check('request', body, CHANGES_REQUEST);
        await streamChanges(client, body as ChangesRequest, response, gone.signal);
      });
    } finally {
      // An answer counts until it is read.
      if (gone.signal.aborted) giveBack();
      else gone.signal.addEventListener('abort', giveBack);
    }
  }

  /**
   * Returns the user of the request's token, or an unknown sender if this standby cannot judge it.
   * A certificate of the browser does not count, because other sites could make it send that.
   */
  private senderOf({ socket, headers }: IncomingMessage): { sender: Identity; token: string } {
    const { guard } = this.host;
    if (guard.tls === null) return { sender: trusted(addressOf(socket)), token: '' };
    const { authorization = '' } = headers;
    const token = authorization.startsWith(BEARER) ? authorization.slice(BEARER.length).trim() : '';
    const fields: HeaderFields = token === '' ? [] : [['authorization', BEARER + token]];
    const sender = guard.identityOf(unknown(addressOf(socket), 'the request has no token'), fields);
    const refusal = guard.refusal(Rule.User, sender, 'Console');
    if (refusal === null || refusal.code === STATUS.UNAVAILABLE) return { sender, token };
    const hint = 'sign in with a token of `kvs-client token create`';
    throw KvsError.ofProcess('UNAUTHENTICATED', refusal.details ?? '', hint);
  }

  /** The cluster records a change as coming from this machine, so a second line has the browser. */
  private async run(name: string, body: unknown, client: ApiClient, user: Identity) {
    const { accepted, isChange = false, run } = CALLS.get(name)!;
    check('request', body, accepted);
    const audit = isChange ? this.host.audit : null;
    if (audit?.isBehind(user.name) === true) {
      throw KvsError.ofCode(
        Code.Overloaded,
        'the audit log has not written earlier changes yet, so this change was refused',
      );
    }
    let outcome = 'OK';
    try {
      return await run(client, body as never, user.name);
    } catch (error) {
      outcome = error instanceof KvsError ? error.code : 'INTERNAL';
      throw error;
    } finally {
      audit?.write(originOf(user), 'Console', `,"action":"${name}"`, outcome);
    }
  }
}

/** Throws unless the active view leader accepts the client's token. */
async function checkToken({ views }: ApiClient): Promise<void> {
  try {
    await views.commands.listEpochs(Number.MAX_SAFE_INTEGER);
  } catch (error) {
    if (!(error instanceof KvsError) || error.code !== 'UNAVAILABLE') throw error;
    throw KvsError.ofCode(
      Code.Unavailable,
      'this standby view leader cannot verify the token, and reaches no active view leader',
      'sign in with another token, or read `/readyz` of this port, which needs none',
    );
  }
}
