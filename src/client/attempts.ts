// When a call is sent again. A write keeps its number while an attempt may have taken effect (D4).
//
// 1. Its attempt has failed: after a pause, unless the refusal is final (`noteRefusal`).
// 2. Its attempt is late: at once, beside the open one, if `mayHedge`.
// 3. A new view names another server: at once (`ServerRoutes.isMisdirected`).
// 4. Its clock, epoch or number was refused as too old, and no attempt can have taken effect: at
//    once, with a new one (`Router.refresh`).
//
// A call that was pipelined behind others on its key first waits for them again (call-order.ts).
// No call is sent again when its timeout is nearly over (`isTooLate`).
import { Code, CODES } from '../core/common/codes.js';
import type { Epoch } from '../core/common/ids.js';
import { isWrite, refused, type Result, sizeOf } from '../core/common/operation.js';
import { OperationKind } from '../core/common/operation-kinds.js';
import type { View } from '../core/view/view.js';
import { LARGE_BYTES, type LinkBroken } from '../transport/streams/exchange-client.js';
import type { Call } from './call.js';
import { isCausal } from './write-clock.js';

/** An attempt is late after this time, ms. */
export const ATTEMPT_MS = 1000;
export const BACKOFF_MS = { least: 25, most: 400 } as const;
/** Pauses between the probes of a silent server. They double. */
const PROBE_MS = { least: 12, most: 200 } as const;
/** Time before the deadline that is reserved for the answer: a share of the rest, within bounds. */
const ANSWER = { share: 0.1, leastMs: 100, mostMs: 1000 } as const;
/** A `setr` is repeated this long before the server would give it up, ms. */
const EXTEND_MS = 1500;
/** A link counts as slow for this time after a slow transfer, ms. The next shows after 1.25 s. */
const SLOW_MS = 2000;
/** A user that no server knows for this time is refused, ms. */
const DENIED_MS = 500;

/** Notes an attempt. The server answers before the deadline, so that the client learns why. */
export function noteAttempt(call: Call, now: number): void {
  const { operation } = call;
  // The server then reports if the transaction is queued. A first attempt is faster without that.
  if (call.attempts > 0 && mustBeExtended(call)) operation.isQueued = true;
  call.attempts += 1;
  call.open += 1;
  call.firstSentMs = Math.min(call.firstSentMs, now);
  const leftMs = call.deadlineMs - now;
  const spareMs = Math.min(ANSWER.mostMs, Math.max(ANSWER.leastMs, leftMs * ANSWER.share));
  call.timeoutMs = Math.max(1, Math.ceil(leftMs - spareMs));
  call.expiresMs = now + call.timeoutMs;
  const { ordered } = operation;
  // A second attempt of a queued get would take a turn that no update uses.
  const queuedMs = call.isLongPoll ? call.timeoutMs : 0;
  call.dueMs =
    now + ATTEMPT_MS + (ordered !== null && 'waitMs' in ordered ? ordered.waitMs : queuedMs);
}

/** `epoch`: that of the client's view. */
export function noteRefusal(call: Call, refusal: Result, epoch: Epoch): void {
  const { code } = refusal;
  const { retryable, noEffect } = CODES[code];
  // A caller that numbers its own writes may have sent this one before, in another call.
  const mayBeRetry = code === Code.StaleEpoch && call.operation.firstEpoch === 0;
  if (!noEffect || mayBeRetry) call.mayHaveEffect = true;
  call.lastRefusal = refusal;
  // A permission may be newer than the view of the server.
  const isOld = code === Code.NotAllowed && refusal.epoch < epoch;
  if ((!retryable && !isOld) || code === Code.StaleClock) call.finalRefusal = refusal;
}

/** `replaced`: see `Views`. */
export function noteBreak(call: Call, broken: LinkBroken, now: number, replaced?: string): void {
  const { sent, why, isDenied, isIncompatible } = broken;
  if (sent) call.mayHaveEffect = true;
  if (replaced !== undefined) call.finalRefusal = refused(Code.WrongCluster, replaced);
  if (isIncompatible === true) call.finalRefusal = refused(Code.IncompatibleBuild, why);
  if (isDenied !== true) return;
  call.lastRefusal = refused(Code.NotAllowed, why);
  // A user may be newer than the view of the server.
  call.deniedMs ??= now;
  if (now - call.deniedMs >= DENIED_MS) call.finalRefusal = call.lastRefusal;
}

/** True if it is too late for another attempt, whose outcome might remain unknown. */
export function isTooLate({ deadlineMs, timeout }: Call, now: number): boolean {
  return deadlineMs - now <= Math.min(ANSWER.leastMs, timeout.stallMs * ANSWER.share);
}

/**
 * True if a late call gets another attempt now (Dean and Barroso 2013, "The tail at scale"). None
 * does while its server answers other late calls. Otherwise one for each server and `PROBE_MS`
 * does, as a probe. All do once a probe has succeeded, because the link may be cut. An overloaded
 * cluster would otherwise spend its time on repeats, until no call is answered in time.
 */
export function mayHedge(call: Call, view: View | null, now: number): boolean {
  const { operation, address, lane, place } = call;
  const link = call.link!;
  const isExpiring = mustBeExtended(call) && call.expiresMs - now <= EXTEND_MS;
  // On a slow link the copy would come too late, and delay other calls until they need copies, too.
  const isSlow = now - call.transferMs < SLOW_MS;
  if (isExpiring && !isSlow && sizeOf(operation.writes!) < LARGE_BYTES) return true;
  // The attempt would wait behind the same bytes, or take their bandwidth.
  if (link.isBacklogged(now)) return false;
  if (isExpiring || call.isLongPoll) return true;
  // Such a call is not sent, but waits for those before it.
  if (operation.after !== null && (place?.blockers ?? 0) > 0) return true;
  // The replica may only lack what the session has seen.
  if (!isWrite(operation) && isCausal(operation, view)) return true;
  const silence = lane.silences.get(address) ?? { probes: 0, nextMs: now, isBypassed: false };
  if (silence.isBypassed) return true;
  if (now < silence.nextMs || now - link.servedLateMs < ATTEMPT_MS) return false;
  silence.nextMs = now + Math.min(PROBE_MS.most, PROBE_MS.least * 2 ** silence.probes++);
  lane.silences.set(address, silence);
  return true;
}

/** Notes what a success shows about the other calls of the lane and of the stream. */
export function noteSuccess(call: Call, address: string, now: number): void {
  if (call.attempts > 1) for (const one of call.lane.silences.values()) one.isBypassed = true;
  const isLate = now - call.firstSentMs >= ATTEMPT_MS && !call.isLongPoll;
  if (isLate && address === call.mainLink?.address) call.mainLink.servedLateMs = now;
}

/** A `setr` loses its place in the queues of its keys when the timeout of its attempt expires. */
function mustBeExtended({ operation, timeout }: Call): boolean {
  return operation.kind === OperationKind.SetR && timeout.isExtensible;
}
