// What every environment must be able to do with the client. It uses no timer of its own.

function check(what, actual, expected) {
  if (actual !== expected) throw new Error(`${what}: ${actual} instead of ${expected}`);
}

/** Takes the exports of the client. Resolves to 'ok', and otherwise rejects. */
module.exports = async function scenario({ connect, KvsError }, url) {
  const codeOf = (call) => call.catch((error) => error instanceof KvsError && error.code);
  const kvs = await connect(url, { timeoutMs: 60_000 });
  const key = `key/${Math.random()}`;
  try {
    const watch = await kvs.text().watch({ key });
    await kvs.set(key, new Uint8Array([104, 105]), { ttlMs: 600_000 });
    check('a watch', (await watch.next()).value.changes[0].value, 'hi');
    await watch.close();
    check('a value is a Buffer', Buffer.isBuffer((await kvs.get(key)).value), true);
    await kvs.set(key, 'é'.repeat(200_000));
    check('a large value', (await kvs.text().get(key)).value.length, 200_000);
    await kvs.json('json/').set(key, { visits: [1] });
    check('JSON', (await kvs.json('json/').get(key)).value.visits[0], 1);
    check('a condition', await codeOf(kvs.set(key, '', { ifAbsent: true })), 'CONDITION_NOT_MET');
    await kvs.withLock(key, async (lock) => {
      await kvs.set(key, 'locked', { under: lock });
      check('a wait that ends', await codeOf(kvs.lock(key, { waitMs: 30 })), 'LOCK_TIMEOUT');
    });
    const aborter = new AbortController();
    const aborted = codeOf(kvs.get(key, { signal: aborter.signal }));
    aborter.abort();
    check('a signal', await aborted, 'ABORTED');
  } finally {
    await kvs.close();
  }
  // Only real timers and a real clock end this.
  const away = connect('kvs://127.0.0.1:1', { timeoutMs: 250 });
  check('a cluster that is away', await codeOf(away), 'UNAVAILABLE');
  return 'ok';
};
