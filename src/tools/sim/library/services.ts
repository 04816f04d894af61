// The methods of servers and view leaders that the library calls, on the real HTTP/2 layer.
import type { Socket } from 'node:net';

import type { Operation, Result } from '../../../core/common/operation.js';
import { isUp, type View, type ViewDelta } from '../../../core/view/view.js';
import { viewFor } from '../../../core/view/visibility.js';
import { CODE_FIELD, LEADER_FIELD, STANDBY, STATUS } from '../../../transport/grpc/call-error.js';
import { frameFor } from '../../../transport/grpc/frame-for.js';
import { MessageReader } from '../../../transport/grpc/message-reader.js';
import { SIGNS_FIELD, SignsOfLife } from '../../../transport/grpc/signs-of-life.js';
import { ACCEPTED_BLOCK, HEAD_BLOCK } from '../../../transport/grpc/status-fields.js';
import { encodeFields, type HeaderField, valueOf } from '../../../transport/http2/hpack.js';
import { Memory } from '../../../transport/http2/memory.js';
import type { RequestHead } from '../../../transport/http2/request-head.js';
import { ServerConnection } from '../../../transport/http2/server-connection.js';
import type { Stream, StreamOwner } from '../../../transport/http2/stream.js';
import { viewToWire, viewUpdateToWire } from '../../../wire/convert-view.js';
import { readRequest } from '../../../wire/exchange-codec.js';
import { KeyValueServiceService } from '../../../wire/gen/kvs/v1/kv.js';
import { LeaderServiceService } from '../../../wire/gen/kvs/v1/leader.js';
import { ProtobufWriter } from '../../../wire/protobuf-writer.js';
import { writeResult } from '../../../wire/result-codec.js';
import type { LeaderProcess } from '../leader-process.js';
import { addressOf, LEADER_NODE, type Node } from '../network.js';
import type { ServerProcess } from '../server-process.js';
import type { World } from '../world.js';
import { EventLoop, type Runner } from './event-loop.js';
import type { Found, Listening } from './socket.js';

const { exchange, getServerView } = KeyValueServiceService;
const { getView, listLeaders, watchView } = LeaderServiceService;
const RELAY_PING_MS = 500;
const MEMORY_BYTES = 2 ** 30;
const HEAD: readonly HeaderField[] = [
  [':status', '200'],
  ['content-type', 'application/grpc'],
];
const out = new ProtobufWriter();

/** The listener's end of one gRPC call. Its methods may be called from any event. */
class ServedCall implements StreamOwner {
  onMessage: (message: Buffer) => void = () => undefined;
  onGone: () => void = () => undefined;
  private readonly reader: MessageReader;
  private readonly signs = new SignsOfLife((sign) => this.write(sign));
  private hasHead = false;

  constructor(
    private readonly loop: EventLoop,
    private readonly stream: Stream,
    private readonly wantsSigns: boolean,
  ) {
    const refuse = (why: string): void => this.end(STATUS.RESOURCE_EXHAUSTED, why);
    const take = (message: Buffer): void => {
      if (!this.signs.takes(message)) this.onMessage(message);
    };
    this.reader = new MessageReader(take, refuse, stream.memory);
  }

  onData(chunk: Buffer, start: number, end: number): void {
    this.reader.read(chunk, start, end);
    if (this.wantsSigns && this.reader.isInside) this.signs.onPart();
  }

  begin(head = HEAD_BLOCK): void {
    if (!this.hasHead) this.loop.enter(() => this.stream.head(head));
    this.hasHead = true;
  }

  write(message: Buffer): void {
    this.begin();
    this.loop.enter(() => this.stream.write(frameFor(message, 0)));
  }

  answer(message: Buffer): void {
    this.write(message);
    this.end(STATUS.OK, '');
  }

  end(status: number, why: string, ...more: HeaderField[]): void {
    const fields: HeaderField[] = [['grpc-status', String(status)], ['grpc-message', why], ...more];
    this.loop.enter(() =>
      this.stream.end(encodeFields(this.hasHead ? fields : [...HEAD, ...fields])),
    );
  }
}

function listening(
  { clock }: World,
  runner: Runner,
  serve: (path: string, call: ServedCall) => void,
): Listening {
  const loop = new EventLoop(clock, runner);
  const onStream = (stream: Stream, { path, fields }: RequestHead): StreamOwner => {
    const call = new ServedCall(loop, stream, valueOf(fields, SIGNS_FIELD) !== undefined);
    serve(path, call);
    return call;
  };
  const accept = (socket: Socket): void => {
    // Exempts the connection from the scheduler, which measures real time.
    new ServerConnection(socket, onStream, new Memory(MEMORY_BYTES)).memory.isOfServer = true;
  };
  return { runner, loop, accept };
}

/** What clients use of a storage server. */
export interface KeyValues {
  /** Null: there is none yet. */
  view(): View | null;
  /** The view leader to which commands are relayed; null if none is reachable. */
  leader(): LeaderProcess | null;
  submit(operation: Operation, answer: (result: Result) => void): void;
}

function serveExchange(call: ServedCall, submit: KeyValues['submit']): void {
  call.begin(ACCEPTED_BLOCK);
  call.onMessage = (frame) => {
    readRequest(frame, null, (operation, id) => {
      submit(operation, (result) => {
        writeResult(out, result, id);
        call.write(out.take());
      });
    });
  };
}

/** Passes the stream of a client from a view leader to one server, as long as that answers. */
function relay(world: World, { node }: LeaderProcess, client: Node, call: ServedCall): void {
  const answers = (server: ServerProcess): boolean =>
    server.alive && !server.isPaused && world.network.canConnect(node, server.node);
  const servers = world.running.filter((one) => answers(one) && isUp(world.view, one.machine.self));
  const server = servers[client % servers.length];
  let isGone = false;
  const look = (): void => {
    if (server === undefined || !answers(server)) call.end(STATUS.UNAVAILABLE, 'no server answers');
    else if (!isGone) world.clock.after(RELAY_PING_MS, look);
  };
  call.onGone = () => (isGone = true);
  if (server !== undefined) serveExchange(call, (...sent) => world.submit(client, server, ...sent));
  look();
}

export function listeningServer(world: World, runner: Runner, server: KeyValues): Listening {
  return listening(world, runner, (path, call) => {
    if (path === exchange.path) {
      serveExchange(call, (operation, answer) => server.submit(operation, answer));
    } else if (path === getServerView.path) {
      const view = server.view();
      if (view === null) call.end(STATUS.UNAVAILABLE, 'this server has no view yet');
      else call.answer(getServerView.responseSerialize({ view: viewToWire(viewFor(view, '')) }));
    } else if (path === watchView.path) call.end(STATUS.FAILED_PRECONDITION, 'this is a server');
    else {
      const leader = server.leader();
      if (leader === null) call.end(STATUS.UNAVAILABLE, 'the view leader does not answer');
      else leader.whenRunning(() => serveAsLeader(world, leader, path, call, true));
    }
  });
}

function serveAsLeader(
  { leaders }: World,
  leader: LeaderProcess,
  path: string,
  call: ServedCall,
  relayed: boolean,
): void {
  const { tenure, election, self, viewers } = leader;
  const { active: named, claim: takeovers } = election.record;
  const active = named === null ? '' : addressOf(Number(named.address));
  if (path === listLeaders.path) {
    const role = election.isActive ? 'active' : 'standby';
    const store = { name: '', shared: leaders.all.length > 1, problem: election.problem };
    const list = { id: self.id, role, active, leaders: [], store, takeovers, relayed };
    call.answer(listLeaders.responseSerialize(list));
  } else if (path !== getView.path && path !== watchView.path) {
    call.end(STATUS.UNIMPLEMENTED, 'no such method');
  } else if (!election.isActive) {
    call.end(STATUS.UNAVAILABLE, 'a standby', [CODE_FIELD, STANDBY], [LEADER_FIELD, active]);
  } else if (tenure === null) call.end(STATUS.UNAVAILABLE, 'the view leader has no view yet');
  else if (path === getView.path) {
    call.answer(getView.responseSerialize({ view: viewToWire(viewFor(tenure.view, '')) }));
  } else {
    const send = (view: View | null, delta: ViewDelta | null): void => {
      const update = viewUpdateToWire({ type: 'viewUpdate', view, delta });
      call.write(watchView.responseSerialize({ update }));
    };
    const viewer = (delta: ViewDelta | null): void => {
      if (delta !== null) send(null, { ...delta, users: null });
      else if (viewers.delete(viewer)) call.end(STATUS.UNAVAILABLE, 'the tenure has ended');
    };
    send(viewFor(tenure.view, ''), null);
    viewers.add(viewer);
    call.onGone = () => viewers.delete(viewer);
  }
}

/** Returns the view leader that a machine reaches, if there is one. */
export function leaderFor({ leader, network }: World, node: Node): LeaderProcess | null {
  return leader.alive && network.canConnect(node, leader.node) ? leader : null;
}

/** Returns a function that tells what a client finds at a machine of the cluster. */
export function machinesFor(world: World, client: Node): (node: Node) => Found {
  const known = new WeakMap<Runner, Listening>();
  const once = (runner: Runner, create: () => Listening): Listening =>
    known.get(runner) ?? known.set(runner, create()).get(runner)!;
  return (node) => {
    if (node <= LEADER_NODE) {
      const leader = world.leaders.on(node);
      if (!leader.alive) return 'refuses';
      return once(leader, () =>
        listening(world, leader, (path, call) => {
          if (path === exchange.path) relay(world, leader, client, call);
          else serveAsLeader(world, leader, path, call, false);
        }),
      );
    }
    const host = world.hosts[node - 1]!;
    const { process } = host;
    if (process === null) return host.up || host.refuses ? 'refuses' : 'silent';
    return once(process, () =>
      listeningServer(world, process, {
        view: () => (process.machine.view.epoch === 0 ? null : process.machine.view),
        leader: () => leaderFor(world, node),
        submit: (operation, answer) => world.submit(client, process, operation, answer),
      }),
    );
  };
}
