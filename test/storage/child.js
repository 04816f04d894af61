// A process to be killed: `node child.js log|engine|directory PATH`. Uses the built storage.
import process from 'node:process';

const [what, path, seed] = process.argv.slice(2);
const built = new URL('../../dist/storage/', import.meta.url);

function fatal(error) {
  console.error(error);
  process.exit(1);
}

/** Appends entries without end and prints each sequence once it is durable. */
async function appendToLog() {
  const { Log } = await import(new URL('log/log.js', built));
  const { Entry } = await import(new URL('../core/protocol/entry.js', built));
  const { EntryRun } = await import(new URL('../core/protocol/entry-run.js', built));
  const settings = { segmentBytes: 64 * 1024, retainBytes: 2 ** 40 };
  const log = await Log.open(path, settings, { onFatal: fatal });
  let sequence = 0;
  const appendGroup = () => {
    for (let left = 1 + (sequence % 7); left > 0; left--) {
      sequence++;
      const value = new Uint8Array(sequence % 500);
      const entry = Entry.of({
        kind: 1,
        sequence,
        ballot: 1,
        version: sequence,
        atMs: 1,
        key: 'key',
        value,
      });
      log.append({ type: 'entries', log: 3, run: EntryRun.of([entry]), commitPoint: 0 });
    }
    const durable = sequence;
    log.whenDurable(() => {
      process.stdout.write(`${durable}\n`);
      appendGroup();
    });
  };
  appendGroup();
}

/** Puts, removes and clears without end; prints a line for each hundred rounds. */
async function changeEngine() {
  const { DEFAULT_ENGINE_SETTINGS, Engine } = await import(new URL('engine/engine.js', built));
  const settings = { ...DEFAULT_ENGINE_SETTINGS, valueFileBytes: 256 * 1024 };
  const { BatchMark } = await import(new URL('engine/batch-mark.js', built));
  const mark = await BatchMark.open(path);
  const engine = await Engine.open(path, settings, { onFatal: fatal, mark });
  // Garbage collection is under way at many of the kills.
  await engine.values.collect();
  let state = Number(seed);
  const random = (below) => {
    state = (Math.imul(state, 1103515245) + 12345) >>> 0;
    return (state >>> 8) % below;
  };
  const record = (version) => ({
    key: `key${random(500)}`,
    value: new Uint8Array(random(200)),
    version,
  });
  const { blockRow } = await import(new URL('../core/ordered/rows.js', built));
  const { keyIn } = await import(new URL('../core/view/namespace.js', built));
  const block = (version) => ({
    key: keyIn(0x8000, blockRow(random(8))),
    value: new Uint8Array(32_000 + random(2000)),
    version,
  });
  for (let round = 1; ; round++) {
    const bucket = random(4);
    const action = random(1000);
    if (action === 0 && random(10) === 0) engine.clear(bucket);
    else if (action < 300) engine.remove(bucket, record(round).key);
    else if (action < 400) engine.append(bucket, record(round));
    else if (action < 410) engine.put(bucket, block(round));
    else if (action < 415) engine.remove(bucket, block(round).key);
    else engine.put(bucket, record(round));
    if (random(50) === 0) await engine.settled();
    if (round % 100 === 0) process.stdout.write(`${round}\n`);
  }
}

async function holdDirectory() {
  const { DataDirectory } = await import(new URL('data-directory.js', built));
  const directory = await DataDirectory.open(path);
  process.stdout.write(`${directory.identity.incarnation}\n`);
  setInterval(() => undefined, 1000);
}

if (what === 'log') await appendToLog();
else if (what === 'engine') await changeEngine();
else await holdDirectory();
