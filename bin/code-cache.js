// Runs a script with the code that V8 has compiled in earlier runs. Node.js's own cache lacks the
// functions that were called, and a command then needs a third more time.
const fs = require('node:fs');
const { createRequire } = require('node:module');
const { dirname, isAbsolute, join } = require('node:path');
const { Script } = require('node:vm');
const { crc32 } = require('node:zlib');

/** The file begins with a checksum of the script and the rest, and with the bits of `useOf`. */
const HEAD_BYTES = 8;

/** Returns the path of the cache; null if another user could have written it, as under sudo. */
function cacheOf(name) {
  const { XDG_CACHE_HOME, HOME = '' } = process.env;
  const home = XDG_CACHE_HOME || HOME;
  const { uid, mode } = fs.statSync(home);
  if (!isAbsolute(home) || uid !== process.geteuid() || (mode & 0o022) !== 0) return null;
  return join(home, XDG_CACHE_HOME ? '' : '.cache', 'kvs-code', name);
}

/** Returns one of 32 bits for a command or a daemon's options, which call other functions each. */
function useOf(argv, outcome) {
  const command = argv.find((word, at) => word[0] !== '-' && argv[at - 1]?.[0] !== '-');
  const options = argv.join(' ').match(/(?<!\S)-[\w-]+/g);
  return 1 << (crc32(`${command ?? options} ${outcome}`) % 32);
}

/** V8 does not check its data, and would crash on a damaged byte. */
function read(cache, sum) {
  const bytes = fs.readFileSync(cache);
  if (bytes.readUInt32LE() !== crc32(bytes.subarray(4), sum)) return null;
  return { uses: bytes.readInt32LE(4), cachedData: bytes.subarray(HEAD_BYTES) };
}

function write(cache, sum, uses, script) {
  fs.mkdirSync(dirname(cache), { recursive: true, mode: 0o700 });
  const bytes = Buffer.concat([Buffer.alloc(HEAD_BYTES), script.createCachedData()]);
  bytes.writeInt32LE(uses, 4);
  bytes.writeUInt32LE(crc32(bytes.subarray(4), sum));
  // A mixture of two writes, or a part of one, fails the check.
  fs.writeFileSync(cache, bytes, { mode: 0o600 });
}

/** Without a cache, the program is only slower. */
function orNull(step) {
  try {
    return step();
  } catch {
    return null;
  }
}

/** Returns the exports of the CommonJS script at `filename`, which is ASCII. */
module.exports = function load(filename, name, argv) {
  const source = fs.readFileSync(filename);
  const [cache, sum] = [orNull(() => cacheOf(name)), crc32(source)];
  const { uses = 0, cachedData } = (cache && orNull(() => read(cache, sum))) ?? {};
  const ascii = source.toString('latin1');
  const text = `(function (module, require, __filename, __dirname) {${ascii}\n})`;
  const script = new Script(text, { filename, cachedData });
  // Another version of Node.js, or other flags, reject the data.
  const known = script.cachedDataRejected === false ? uses : 0;
  const save = (outcome) => {
    process.off('exit', save);
    const use = useOf(argv, outcome);
    if (cache !== null && (known & use) === 0) orNull(() => write(cache, sum, known | use, script));
  };
  // A daemon may be killed, and changes the flags of V8 once it has started.
  process.once('exit', save).once('kvs-started', save);
  const loaded = {};
  script.runInThisContext()(loaded, createRequire(filename), filename, dirname(filename));
  return loaded.exports;
};
