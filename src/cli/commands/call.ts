import { createInterface } from 'node:readline';

import type { DescMessage, DescMethod, DescService } from '@bufbuild/protobuf';
import type { Command } from 'commander';

import type { ReflectedProcess } from '../call/reflected-process.js';
import { MemberState } from '../../core/view/view.js';
import type { GrpcJsChannel } from '../../transport/grpc/grpc-js-channel.js';
import type { Credentials } from '../../transport/security/credentials.js';
import type { Session } from '../client/session.js';
import { CommandError } from '../exit-code.js';

/** Longest search for the active view leader. */
const FIND_MS = 3000;

interface Place {
  readonly address: string;
  readonly channel?: GrpcJsChannel;
}

const HELP = `
The request is JSON as protobuf maps it: bytes are base64 text, 64-bit numbers are text. Without
JSON the request is empty. A method that takes a stream reads one JSON object a line from standard
input. Answers that come as a stream are printed until Ctrl-C.

Examples:
  $ kvs-client call
  $ kvs-client call KeyValueService/Get --describe
  $ kvs-client call KeyValueService/Get '{"key": "Z3JlZXRpbmc="}'`;

/** Adds `call`. */
export function addCallCommand(program: Command, session: Session): void {
  program
    .command('call')
    .description('call any gRPC method of the cluster, or list the methods')
    .argument('[rpc]', 'SERVICE/METHOD, or SERVICE to list its methods')
    .argument('[json]', 'the request; - reads it from standard input')
    .option('--describe', 'print the fields of the request instead of calling')
    .addHelpText('after', HELP)
    .action((rpc = '', json: string | undefined, options: { describe?: boolean }) =>
      call(session, rpc, json, options.describe === true),
    );
}

async function call(
  session: Session,
  path: string,
  json: string | undefined,
  isDescribed: boolean,
): Promise<void> {
  const [service = '', name] = path.split('/');
  if (name === undefined ? json !== undefined || isDescribed : json !== undefined && isDescribed) {
    throw CommandError.usage(
      '`call` takes either a request or --describe, and only after the name of a method',
      'write SERVICE/METHOD, then the request or --describe',
    );
  }
  const processes = new Processes(session);
  try {
    if (name === undefined) {
      await list(session, await processes.servicesNamed(service));
      return;
    }
    const [process, found] = await processes.processWith(service);
    const method = found.methods.find((one) => one.name === name);
    if (method === undefined) {
      const names = found.methods.map((one) => one.name).join(', ');
      throw CommandError.usage(`${found.name} has no such method`, `accepted: ${names}`);
    }
    const hasNamespace = (session.namespace ?? 'default') !== 'default';
    if (!isDescribed && hasNamespace && found.name === 'KeyValueService') {
      throw CommandError.usage(
        '`call` sends the request unchanged, so it cannot apply the selected namespace',
        'leave out --namespace and KVS_NAMESPACE, ' +
          'and name the namespace in the field `namespace` of the request',
      );
    }
    if (isDescribed) await describe(session, method);
    else await send(session, process, method, json);
  } finally {
    processes.close();
  }
}

/** The active view leader or the processes that the options name, then the servers of the view. */
class Processes {
  private readonly opened: { close(): void }[] = [];

  constructor(private readonly session: Session) {}

  /** Returns the first process with a service of this name, which may lack its package. */
  async processWith(name: string): Promise<[ReflectedProcess, DescService]> {
    const known = new Set<string>();
    for await (const [process, names] of this.each()) {
      for (const full of names) {
        known.add(full);
        if (!isNamed(full, name)) continue;
        const service = await process.service(full);
        if (service !== null) return [process, service];
      }
    }
    throw unknownService(known);
  }

  /** Returns the services of the view leader and of one server, or those with this name. */
  async servicesNamed(name: string): Promise<DescService[]> {
    const found = new Map<string, DescService | null>();
    const known = new Set<string>();
    for await (const [process, names] of this.each()) {
      for (const full of names) {
        if (known.has(full)) continue;
        known.add(full);
        if (name === '' || isNamed(full, name)) found.set(full, await process.service(full));
      }
      // All servers have the same services.
      if (names.some((full) => full.endsWith('.KeyValueService'))) break;
    }
    const services = [...found.values()].filter((service) => service !== null);
    if (services.length === 0) throw unknownService(known);
    return services;
  }

  close(): void {
    for (const process of this.opened) process.close();
  }

  /** Yields each process that answers, with the names of its services. */
  private async *each(): AsyncGenerator<[ReflectedProcess, string[]]> {
    const { ReflectedProcess: Reflected } = await import('../call/reflected-process.js');
    const { credentialsOf } = await import('../../transport/security/credentials.js');
    const { target, timeoutMs } = this.session;
    const credentials = credentialsOf(target);
    let failure: unknown = null;
    let answers = 0;
    for await (const { address, channel } of this.addresses(credentials)) {
      const process = new Reflected(address, credentials, timeoutMs, channel);
      this.opened.push(process);
      try {
        const names = await process.serviceNames();
        answers += 1;
        yield [process, names];
      } catch (error) {
        failure ??= error;
      }
    }
    if (answers === 0) throw failure;
  }

  private async *addresses(credentials: Credentials): AsyncGenerator<Place> {
    const { LEADER_PORT, parseAddresses } = await import('../../transport/address.js');
    const { surroundings, target, timeoutMs } = this.session;
    const { server, leader = '' } = target;
    if (server !== undefined) {
      yield* parseAddresses(server, null).map((address) => ({ address }));
      return;
    }
    const named = parseAddresses(leader, LEADER_PORT);
    const { LeaderSearch } = await import('../call/reflected-process.js');
    const search = new LeaderSearch(named, credentials);
    this.opened.push(search);
    // The calls to the named addresses report why none answers.
    const active = await search.find(Math.min(FIND_MS, timeoutMs));
    yield* active === null ? named.map((address) => ({ address })) : [active];
    const { members } = await surroundings.status(target);
    for (const { member } of members) {
      if (member?.state !== MemberState.Up) continue;
      const { address } = member;
      if (active === null && named.includes(address)) continue;
      // From here, an advertised address may lead to another cluster.
      if ((await surroundings.answering(target, [address])).length > 0) yield { address };
    }
  }
}

function isNamed(full: string, name: string): boolean {
  return full === name || full.endsWith(`.${name}`);
}

function unknownService(known: ReadonlySet<string>): CommandError {
  const names = Array.from(known, (full) => full.replace(/^.*\./, ''));
  const servers = names.includes('KeyValueService')
    ? ''
    : '; for more, name a server with --server';
  const hint = `write SERVICE/METHOD; services: ${Array.from(new Set(names)).join(', ')}${servers}`;
  return CommandError.usage('none of the contacted processes has the named gRPC service', hint);
}

async function list({ output }: Session, services: readonly DescService[]): Promise<void> {
  for (const { typeName, methods } of services) {
    for (const method of methods) {
      const { name, input, output: answer } = method;
      const streams = { stream_request: isStreamed(method), stream_answer: hasStream(method) };
      const fields = { method: `${typeName}/${name}`, request: input.typeName };
      const takes = `${streams.stream_request ? 'stream of ' : ''}${input.name}`;
      const gives = `${streams.stream_answer ? 'stream of ' : ''}${answer.name}`;
      await output.result(
        { ...fields, answer: answer.typeName, ...streams },
        `${typeName}/${name} (${takes}) → ${gives}`,
      );
    }
  }
}

async function describe({ output }: Session, { input }: DescMethod): Promise<void> {
  const { fieldRows } = await import('../call/request-json.js');
  const rows = fieldRows(input);
  const cells = rows.map(({ field, takes }) => [field, takes]);
  const table = output.table(['FIELD', 'TAKES'], cells);
  const fields = rows.map((row) => ({ ...row }));
  await output.list(fields, rows.length === 0 ? 'the request has no fields' : table);
}

async function send(
  session: Session,
  process: ReflectedProcess,
  method: DescMethod,
  json: string | undefined,
): Promise<void> {
  const { output, surroundings } = session;
  const { interrupted } = surroundings;
  const requests = await requestsFor(session, method, json);
  try {
    for await (const fields of process.call(method, requests, interrupted)) {
      await output.result(fields, JSON.stringify(fields, null, hasStream(method) ? 0 : 2));
    }
  } catch (error) {
    if (!interrupted.aborted) throw error;
  } finally {
    // The process would wait for further requests.
    if (isStreamed(method)) surroundings.stdin.destroy();
  }
}

/** True if the method answers with a stream. */
function hasStream({ methodKind }: DescMethod): boolean {
  return methodKind === 'server_streaming' || methodKind === 'bidi_streaming';
}

/** True if the method takes a stream of requests. */
function isStreamed({ methodKind }: DescMethod): boolean {
  return methodKind === 'client_streaming' || methodKind === 'bidi_streaming';
}

/** Returns the request, or a stream of them from standard input. */
async function requestsFor(
  session: Session,
  method: DescMethod,
  json: string | undefined,
): Promise<AsyncIterable<object> | Iterable<object>> {
  const { requestFrom } = await import('../call/request-json.js');
  const { input } = method;
  if (!isStreamed(method) || (json !== undefined && json !== '-')) {
    const text = Buffer.from(await session.value(json ?? '{}')).toString();
    return [requestFrom(input, text)];
  }
  return requestsIn(session, input, requestFrom);
}

async function* requestsIn(
  { surroundings }: Session,
  input: DescMessage,
  parse: (type: DescMessage, text: string) => object,
): AsyncGenerator<object> {
  const lines = createInterface({ input: surroundings.stdin });
  for await (const line of lines) if (line.trim() !== '') yield parse(input, line);
}
