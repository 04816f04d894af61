// The calls of the page to its server.
import { useCallback, useEffect, useState } from 'preact/hooks';

import type {
  CallAnswer,
  CallName,
  CallRefusal,
  CallRequest,
  ChangeLine,
  ChangesRequest,
} from '../protocol.js';

/**
 * The token is kept for this tab and this origin. A cookie would also go to other ports of the
 * host, and with requests that other sites cause.
 */
const TOKEN = 'kvs-token';
/** A read without an answer for this time counts as failed, because the process may hang. */
const READ_MS = 10_000;
/** Refusals that repeating a call does not end. Each repeat would be in the audit log. */
const LASTING = new Set(['NOT_ALLOWED', 'UNAUTHENTICATED', 'INVALID']);

const RESTART = 'start it again, or open the console of a standby';
const MAY_HAVE_EFFECT = 'the change may have taken effect: check that before you repeat it';

export const token = {
  get: (): string => sessionStorage.getItem(TOKEN) ?? '',
  set: (text: string): void => sessionStorage.setItem(TOKEN, text),
  clear: (): void => sessionStorage.removeItem(TOKEN),
};

/** Returns what a call has thrown as a refusal. All else is a failure of the connection. */
export function refusalOf(error: unknown, hint = RESTART): CallRefusal {
  if (typeof error === 'object' && error !== null && 'hint' in error) return error as CallRefusal;
  return { code: 'NO_ANSWER', message: 'the view leader of this console does not answer', hint };
}

async function post(name: string, body: object, signal: AbortSignal | null): Promise<Response> {
  const response = await fetch(`console/api/${name}`, {
    method: 'POST',
    headers: {
      'content-type': 'application/json',
      ...(token.get() !== '' && { authorization: `Bearer ${token.get()}` }),
    },
    body: JSON.stringify(body),
    signal,
  });
  if (response.ok) return response;
  throw await response.json();
}

/** Rejects with something for `refusalOf`. */
export async function call<Name extends CallName>(
  name: Name,
  request: CallRequest<Name>,
  signal: AbortSignal | null = null,
): Promise<CallAnswer<Name>> {
  return (await post(name, request, signal)).json();
}

/** Passes on the lines of a live view in batches. Rejects when that ends. */
export async function followChanges(
  request: ChangesRequest,
  signal: AbortSignal,
  onLines: (lines: ChangeLine[]) => void,
): Promise<never> {
  const { body } = await post('changes', request, signal);
  const reader = body!.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ''; ;) {
    const { done, value } = await reader.read();
    if (done) throw new Error('the view leader has closed the stream of changes');
    const texts = (rest + value).split('\n');
    rest = texts.pop()!;
    const lines = texts.filter(Boolean).map((text) => JSON.parse(text) as ChangeLine);
    if (lines.length > 0) onLines(lines);
    if (lines.at(-1)?.type === 'failed') throw lines.at(-1);
  }
}

export interface Polled<T> {
  /** The last answer; undefined before the first one. It stays after a failure. */
  readonly data: T | undefined;
  /** Null if the last call has succeeded. */
  readonly refusal: CallRefusal | null;
  readonly reload: () => void;
}

/**
 * Runs `read` now, and again `everyMs` after each answer while the tab is visible. `read` gets the
 * former result. Another `subject` discards that.
 */
export function usePolling<T>(
  subject: string,
  everyMs: number,
  read: (signal: AbortSignal, former: T | undefined) => Promise<T>,
): Polled<T> {
  const empty = { subject, data: undefined as T | undefined, refusal: null as CallRefusal | null };
  const [kept, setState] = useState(empty);
  const [round, setRound] = useState(0);
  const state = kept.subject === subject ? kept : empty;
  useEffect(() => {
    let { data } = state;
    let [isOver, timer] = [false, 0];
    const run = async (): Promise<void> => {
      if (isOver) return;
      if (document.hidden) {
        document.addEventListener('visibilitychange', () => void run(), { once: true });
        return;
      }
      let refusal: CallRefusal | null = null;
      try {
        data = await read(AbortSignal.timeout(READ_MS), data);
      } catch (error) {
        refusal = refusalOf(error);
      }
      if (isOver) return;
      const isFinal = LASTING.has(refusal?.code ?? '');
      setState({ subject, data: isFinal ? undefined : data, refusal });
      if (!isFinal && everyMs < Infinity) timer = setTimeout(run, everyMs);
    };
    void run();
    return () => {
      isOver = true;
      clearTimeout(timer);
    };
  }, [subject, round]);
  return { ...state, reload: useCallback(() => setRound((last) => last + 1), []) };
}

/** Polls one call. */
export function useCall<Name extends CallName>(
  name: Name,
  request: CallRequest<Name>,
  everyMs = Infinity,
): Polled<CallAnswer<Name>> {
  return usePolling(JSON.stringify(request), everyMs, (signal) => call(name, request, signal));
}

/** The state of a button that changes something. `run` does nothing while it is busy. */
export function useAction() {
  const [isBusy, setBusy] = useState(false);
  const [refusal, setRefusal] = useState<CallRefusal | null>(null);
  const run = async (work: () => Promise<unknown>): Promise<void> => {
    if (isBusy) return;
    setBusy(true);
    setRefusal(null);
    await work().catch((error: unknown) => setRefusal(refusalOf(error, MAY_HAVE_EFFECT)));
    setBusy(false);
  };
  return { isBusy, refusal, run, reset: () => setRefusal(null) };
}
