import type { Injector } from './injector.js';

/** Time in which a coordinator handles a vote. A slow disk needs longer for a flush, ms. */
const HANDLED_MS = 1;
const BACK_MS = 50;

/** Cuts the power of the sender or the receiver of the next vote, just after it has arrived. */
export function crashAtVote(role: 'participant' | 'coordinator'): Injector {
  return function crashAfterVote({ network, clock, hosts, settings }) {
    network.onArrival = (kind, from, to) => {
      if (kind !== 'vote' || clock.now >= settings.chaosMs) return;
      network.onArrival = null;
      const host = hosts[(role === 'participant' ? from : to) - 1]!;
      clock.after(HANDLED_MS, () => {
        host.crash();
        clock.after(BACK_MS, () => host.start());
      });
    };
    return `cut the power of the ${role} at the next vote, back in ${BACK_MS} ms`;
  };
}
