// A job that only one instance runs. If that instance stops or dies, another one takes over.
import { setTimeout as sleep } from 'node:timers/promises';

/** Waits for the lock, and writes reports while it is held. Resolves after `stopping` is aborted. */
export async function reportForever(kvs, config, stopping) {
  const whileHeld = async (lock) => {
    const signal = AbortSignal.any([stopping, lock.signal]);
    for (;;) {
      await writeReport(kvs, lock);
      await sleep(config.reportEveryMs, undefined, { signal });
    }
  };
  while (!stopping.aborted) {
    try {
      await kvs.withLock('report', whileHeld, { signal: stopping });
    } catch (error) {
      if (stopping.aborted) return;
      console.error(`the report job starts again: ${error.message}`);
      await sleep(1000);
    }
  }
}

export async function writeReport(kvs, lock) {
  const orders = {};
  for await (const { key, value } of kvs.json('orders/').scan()) orders[key] = value;
  // The lock fences the write. If this process was paused and another one has the lock by now, the
  // servers refuse the outdated report with LOCK_LOST.
  await kvs.json().set('report', { orders, by: process.pid }, { under: lock });
}
