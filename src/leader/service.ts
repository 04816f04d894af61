import type { EventEmitter } from 'node:events';

import type { SettingsAnswer } from '../core/view-leader/commands/cluster-settings.js';
import { checkAdvertised } from '../transport/address.js';
import { refusalOf } from '../transport/checked.js';
import {
  preconditionError,
  refusalError,
  serviceError,
  standbyError,
  unavailableError,
} from '../transport/grpc-errors.js';
import { KvsError } from '../runtime/kvs-error.js';
import { STATUS } from '../transport/grpc/call-error.js';
import type {
  Done,
  Handlers,
  ServerCall,
  ServerStream,
  ServiceError,
} from '../transport/grpc/handlers.js';
import { senderOf } from '../transport/grpc/method.js';
import { StreamCall } from '../transport/grpc/stream-call.js';
import { UnaryCall } from '../transport/grpc/unary-call.js';
import { scheduler } from '../transport/scheduler.js';
import { IS_OVER } from '../transport/security/guard.js';
import { isOf, ownerOf, Role } from '../transport/security/identity.js';
import { WireError } from '../wire/binary.js';
import { leaderMessageFromWire } from '../wire/convert-leader.js';
import { viewUpdateToWire } from '../wire/convert-view.js';
import { sharedView, withSharedView } from '../wire/shared-views.js';
import type { LeaderReply } from '../core/view-leader/view-leader.js';
import type { ViewUpdate } from '../core/protocol/messages.js';
import { seesAll } from '../core/view/access.js';
import { protocolOf } from '../core/view/view.js';
import { factsToWire } from '../wire/convert-report.js';
import { HIDDEN_REASON } from '../core/view/visibility.js';
import type { Mode } from '../core/view/namespace.js';
import { Code } from '../core/common/codes.js';
import { isOfFounding } from '../core/view-leader/founding-guard.js';
import { unchanged } from '../core/view-leader/operator-refusal.js';
import { Shares } from '../core/common/shares.js';
import { DUPLICATE } from '../core/view-leader/registration.js';
import {
  LeaderServiceService,
  type HeartbeatRequest,
  type HeartbeatResponse,
  type RegisterRequest,
  type RegisterResponse,
  type RemoveServerRequest,
  type RemoveServerResponse,
  type WatchViewResponse,
} from '../wire/gen/kvs/v1/leader.js';
import { commandError } from './command-error.js';
import type { LeaderDriver } from './driver.js';
import type { RecoveryGate } from './recovery-gate.js';
import { ALONE, type Roles } from './roles.js';
import { removeWhenKnown } from './removal.js';
import { shardService } from './shard-service.js';
import { statusFor, statusToWire } from './status.js';
import { userService } from './user-service.js';
import { encodeShown, shownToWire, VIEW_WATCHES } from './watches.js';
import { type Answer, type WhenReady, withPreview } from './when-ready.js';

/** The view leader's gRPC service. */
export function leaderService(
  gate: RecoveryGate,
  heartbeatIntervalMs: number,
  watches = new Shares(VIEW_WATCHES),
  roles: Roles = ALONE,
): Handlers<typeof LeaderServiceService> {
  /** Refuses the call and returns true if this process is a standby. */
  const standsBy = (refuse: (error: Partial<ServiceError>) => void): boolean => {
    const { role, active, store } = roles.list();
    if (role !== 'active') {
      const error = standbyError(active);
      refuse(store?.problem ? { ...error, details: `${error.details}; ${store.problem}` } : error);
    }
    return role !== 'active';
  };
  /** Returns the view leader, or refuses the call while it is a standby or has no view yet. */
  const ready = (refuse: (error: Partial<ServiceError>) => void): LeaderDriver | null => {
    if (standsBy(refuse)) return null;
    const { driver, obstacle } = gate;
    if (obstacle === '') return driver;
    refuse(unavailableError(gate.code, obstacle));
    return null;
  };
  const whenReady: WhenReady = (handle) => (call, done) => {
    const driver = ready(done);
    if (driver === null) return undefined;
    const answer = handle(driver, call);
    return answer instanceof Promise
      ? answer.then((one) => finish(one, done))
      : finish(answer, done);
  };
  return {
    ...shardService(whenReady),
    ...userService(whenReady),
    listLeaders: (call, done) => {
      const { request } = call;
      if (senderOf(call).role !== Role.User) roles.onProbe(request);
      done(null, { ...roles.list(), relayed: false });
    },
    // oxlint-disable-next-line typescript/no-misused-promises -- the listener handles a rejection
    register: (call, done) =>
      standsBy(done) ? undefined : register(gate, call, heartbeatIntervalMs, done),
    heartbeat: (call) => {
      const driver = ready((error) => call.emit('error', error));
      if (driver === null) return;
      endWithTenure(call, driver);
      serveHeartbeats(call, driver);
    },
    getView: (call, done) => {
      const isLastKnown = call.request.lastKnown === true && gate.view.rows.length > 0;
      if (!isLastKnown && ready(done) === null) return;
      const view = sharedView(gate.view, ownerOf(senderOf(call)));
      done(null, isLastKnown ? { view, ageMs: gate.elected!.viewAgeMs } : { view });
    },
    watchView: (call) => {
      const driver = ready((error) => call.emit('error', error));
      if (driver === null) return;
      const user = ownerOf(senderOf(call));
      if (!watches.hasCapacity(user)) {
        call.emit('error', serviceError(Code.Overloaded, watches.refusal(user)));
        return;
      }
      watches.add(user, 1);
      endWithTenure(call, driver);
      let isOpen = true;
      let unsubscribe: (() => void) | null = null;
      const stop = (): void => {
        if (isOpen) watches.add(user, -1);
        isOpen = false;
        unsubscribe?.();
      };
      call.on('cancelled', stop);
      call.on('close', stop);
      call.on('error', stop);
      let before = driver.view;
      const unsent: WatchViewResponse[] = [];
      const send = (): void => {
        for (const response of unsent.splice(0)) if (isOpen) call.write(response);
      };
      unsubscribe = driver.watch(({ view, delta }) => {
        unsent.push(shownToWire(user, before, view ?? driver.view, delta));
        before = driver.view;
        // Writing to thousands of clients at once would delay heartbeats and operators.
        if (unsubscribe !== null && call instanceof StreamCall) scheduler.run(call.memory, send);
        else send();
      });
      // Sending the first view can close the call.
      if (!isOpen) unsubscribe();
    },
    removeServer: whenReady(remove),
    resumeServers: whenReady(async (driver, { request }) => {
      const answer = await driver.resume(request.ids, request.acceptDataLoss);
      if (!answer.ok) return answer;
      const { lost: bucketsLost, older, discarded: bucketsDiscarded } = answer;
      return { epoch: driver.view.epoch, bucketsLost, older, bucketsDiscarded };
    }),
    changeSettings: whenReady(async (driver, { request: { dryRun, ...given } }) => {
      const { clusterSettings } = driver.machine;
      const change = (): SettingsAnswer => clusterSettings.change(given, dryRun);
      const answer = dryRun ? change() : await driver.execute(change);
      if (!answer.ok) return answer;
      const told = { epoch: driver.view.epoch, effects: answer.effects, preview: undefined };
      return dryRun ? withPreview(told, clusterSettings.preview(given)) : told;
    }),
    finalizeUpgrade: whenReady(async (driver) => {
      const answer = await driver.finalizeUpgrade(() => roles.list().leaders);
      if (!answer.ok) return answer;
      const { view } = driver;
      return { epoch: view.epoch, protocol: protocolOf(view), formerProtocol: answer.former };
    }),
    changeView: whenReady(async (driver, { request: { servers, dryRun } }) => {
      const { operator } = driver.machine;
      if (dryRun) {
        const preview = operator.preview({ added: 0, without: [], only: servers });
        return withPreview({ epoch: driver.view.epoch, replicas: 0 }, preview);
      }
      const answer = await driver.execute(() => operator.change(servers));
      if (!answer.ok) return answer;
      return { epoch: driver.view.epoch, replicas: answer.replicas, preview: undefined };
    }),
    drainServer: whenReady(async (driver, { request: { id, undo } }) => {
      const answer = await driver.execute(() => driver.machine.operator.drain(id, undo));
      return answer.ok ? { epoch: driver.view.epoch, buckets: answer.buckets } : answer;
    }),
    deleteNamespace: whenReady(async (driver, { request }) => {
      const answer = await driver.namespaces((all) => all.delete(request.name));
      return answer.ok ? { epoch: driver.view.epoch } : answer;
    }),
    createNamespace: whenReady(async (driver, { request }) => {
      const { name, mode, ttlMs, replicas, history = null, previous, maxBytes } = request;
      const answer = await driver.namespaces(
        (all) =>
          all.create(name, mode as number as Mode, ttlMs, replicas, history, previous, maxBytes),
        true,
      );
      if (!answer.ok) return answer;
      const namespace = { ...answer.namespace, mode: answer.namespace.mode as number };
      return { epoch: driver.view.epoch, namespace };
    }),
    changeNamespace: whenReady(async (driver, { request }) => {
      const { name, maxBytes } = request;
      const answer =
        maxBytes === undefined
          ? unchanged('INVALID', 'the request to change a quota has no max_bytes')
          : await driver.namespaces((all) => all.setQuota(name, maxBytes));
      return answer.ok ? { epoch: driver.view.epoch } : answer;
    }),
    steerRebalance: whenReady(async (driver, { request: { paused, cancel } }) => {
      const steering = { cancel, ...(paused !== undefined && { paused }) };
      const answer = await driver.execute(() => driver.machine.operator.steer(steering));
      const { epoch, parameters } = driver.view;
      return answer.ok ? { epoch, paused: parameters.rebalancePaused } : answer;
    }),
    previewPlacement: whenReady((driver, { request: { added, without } }) => {
      const answer = driver.machine.operator.preview({ added, without, only: null });
      return answer.ok ? answer.preview : answer;
    }),
    listEpochs: whenReady((driver, call) => {
      const { view } = driver;
      const isHidden = !seesAll(view.users, ownerOf(senderOf(call)));
      const epochs = driver.epochs.between(call.request.after, view.epoch).map((one) => {
        if (isHidden) return { ...one, reason: HIDDEN_REASON, events: [] };
        return { ...one, events: one.events.map(factsToWire) };
      });
      return { epochs };
    }),
    getStatus: whenReady((driver, call) => {
      const { machine, epochs } = driver;
      const list = roles.list();
      const upgrade = machine.upgrade.status(list.leaders);
      const status = statusToWire(driver.status(), { view: machine.view, epochs }, list);
      return statusFor({ ...status, upgrade }, driver.view, ownerOf(senderOf(call)));
    }),
  };
}

/** Closes a stream when this process is no longer the active view leader. */
function endWithTenure(call: EventEmitter, driver: LeaderDriver): void {
  const forget = driver.onEnd(() => call.emit('error', standbyError('')));
  for (const event of ['cancelled', 'close', 'error', 'end']) call.on(event, forget);
}

function finish<Response extends object>(answer: Answer<Response>, done: Done<Response>): void {
  if ('ok' in answer) done(commandError(answer));
  else done(null, answer);
}

async function remove(
  driver: LeaderDriver,
  call: ServerCall<RemoveServerRequest>,
): Promise<Answer<RemoveServerResponse>> {
  const { id, dryRun } = call.request;
  const removal = await removeWhenKnown(driver, call);
  if (!removal.ok) return removal;
  const { buckets, lost: bucketsLost, older, mayHaveCausalWrites = false } = removal;
  const answer = { epoch: driver.view.epoch, buckets, bucketsLost, mayHaveCausalWrites, older };
  if (!dryRun) return { ...answer, preview: undefined };
  const preview = driver.machine.operator.preview({ added: 0, without: [id], only: null });
  return withPreview(answer, preview);
}

async function register(
  gate: RecoveryGate,
  call: Pick<ServerCall<RegisterRequest>, 'request' | 'getDeadline'>,
  heartbeatIntervalMs: number,
  done: Done<RegisterResponse>,
): Promise<void> {
  const { request } = call;
  const { driver } = gate;
  try {
    // All servers and clients will connect to this address.
    checkAdvertised(request.address, null);
    gate.offer(request);
  } catch (error) {
    if (!(error instanceof KvsError || error instanceof WireError)) throw error;
    done(serviceError(Code.Invalid, `${error.message}; the server was not registered`));
    return;
  }
  if (driver === null) {
    done(unavailableError(gate.code, gate.obstacle));
    return;
  }
  // A server of another cluster is refused for good, wherever it is.
  const isStranger = !['', driver.view.clusterId].includes(request.clusterId);
  const problem = isStranger
    ? null
    : await gate.addresses.refusal(request, driver, call.getDeadline());
  if (problem !== null) {
    const { code, message } = problem;
    driver.noteRefusal(request, message);
    done((code === DUPLICATE ? preconditionError : unavailableError)(code, message));
    return;
  }
  const { role, name, isOver } = senderOf(call);
  // The checks above have waited.
  if (isOver()) {
    done(refusalError(STATUS.UNAUTHENTICATED, 'UNAUTHENTICATED', IS_OVER));
    return;
  }
  const certificate = role === Role.Trusted ? null : name;
  const answer = await driver.register(request, certificate);
  if (answer === null) {
    done(
      unavailableError(
        'UNAVAILABLE',
        'the view leader has lost access to its store, or is no longer active, so the server ' +
          'must register again',
      ),
    );
    return;
  }
  if (!answer.ok) {
    const { code, message } = answer;
    if (isStranger) gate.warn(`the server at ${request.address} was refused: ${message}`);
    done((isOfFounding(code) ? unavailableError : preconditionError)(code, message));
    return;
  }
  const { ordinal, clusterId, view } = answer;
  // The first heartbeat must not wait behind clients, or behind the registrations of others.
  if (call instanceof UnaryCall) call.memory.isOfServer = true;
  const isKnown = request.epoch === view.epoch && request.clusterId === clusterId;
  const sent = isKnown ? undefined : sharedView(view, null);
  done(null, { ordinal, clusterId, heartbeatIntervalMs, view: sent });
}

/** Handles a heartbeat stream. It belongs to the server that its first heartbeat names. */
function serveHeartbeats(
  call: ServerStream<HeartbeatRequest, HeartbeatResponse>,
  driver: LeaderDriver,
): void {
  let server = 0;
  const reply = (message: LeaderReply): void => {
    call.write(replyToWire(message));
  };
  const gone = (): void => driver.disconnect(reply);
  call.on('data', (request: HeartbeatRequest) => {
    try {
      const message = leaderMessageFromWire(request);
      if (message.type === 'heartbeat' && server === 0) {
        const certificate = driver.view.members.get(message.ordinal)?.certificate;
        if (!isOf(senderOf(call), certificate)) {
          const why =
            `the caller's certificate is not the one that server ${message.ordinal} registered ` +
            'with';
          call.emit('error', preconditionError('WRONG_CERTIFICATE', why));
          return;
        }
        server = message.ordinal;
        if (call instanceof StreamCall) call.memory.isOfServer = true;
        driver.connect(server, reply);
      }
      if (server !== 0) driver.receive(server, message, reply);
    } catch (error) {
      if (!(error instanceof WireError)) throw error;
      call.emit('error', refusalOf(error));
    }
  });
  call.on('end', () => {
    gone();
    call.end();
  });
  call.on('cancelled', gone);
  call.on('error', gone);
}

/** A view update for many servers is converted and encoded only once. */
const told = new WeakMap<ViewUpdate, HeartbeatResponse>();
const encoded = new WeakMap<HeartbeatResponse, Buffer>();

/** The generated service with this cached encoding. */
export const LEADER_SERVICE: typeof LeaderServiceService = {
  ...LeaderServiceService,
  heartbeat: {
    ...LeaderServiceService.heartbeat,
    responseSerialize: (response: HeartbeatResponse): Buffer => {
      const known = encoded.get(response);
      if (known !== undefined) return known;
      const bytes = LeaderServiceService.heartbeat.responseSerialize(response);
      if (response.message?.$case === 'update') encoded.set(response, bytes);
      return bytes;
    },
  },
  register: withSharedView(LeaderServiceService.register),
  getView: withSharedView(LeaderServiceService.getView),
  watchView: { ...LeaderServiceService.watchView, responseSerialize: encodeShown },
};

function updateToWire(update: ViewUpdate): HeartbeatResponse {
  return told.getOrInsertComputed(update, () => ({
    message: { $case: 'update', value: viewUpdateToWire(update) },
  }));
}

function replyToWire(reply: LeaderReply): HeartbeatResponse {
  switch (reply.type) {
    case 'viewUpdate':
      return updateToWire(reply);
    case 'refusal':
      return { message: { $case: 'refused', value: { code: reply.code, message: reply.message } } };
    case 'notice':
      return { message: { $case: 'notice', value: { message: reply.message } } };
  }
}
