// Puts the patched binary of classic-level into dist/leveldb (docs/decisions/0015). It is compiled
// once for each patch, version and platform, and kept in ~/.cache/kvs for all checkouts. CXX names
// another compiler.
import { execFile } from 'node:child_process';
import { createHash } from 'node:crypto';
import fs from 'node:fs';
import { homedir, tmpdir } from 'node:os';
import { dirname, join, resolve } from 'node:path';
import process from 'node:process';
import { promisify } from 'node:util';

const ROOT = resolve(import.meta.dirname, '../..');
const PACKAGE = join(ROOT, 'node_modules/classic-level');
const PATCH = join(import.meta.dirname, 'classic-level.patch');
const HEADERS = resolve(process.execPath, '../../include/node');
const LEVELDB = 'deps/leveldb/leveldb-1.20';
const PLATFORM = `${process.platform}-${process.arch}`;
const IS_MAC = process.platform === 'darwin';
const COMPILER = process.env.CXX || 'c++';

const FLAGS = [
  ...'-std=c++17 -O2 -w -fPIC -pthread -fvisibility=hidden -DNDEBUG -DSNAPPY'.split(' '),
  ...'-DHAVE_CONFIG_H -DLEVELDB_PLATFORM_POSIX -DNODE_GYP_MODULE_NAME=classic_level'.split(' '),
  ...(IS_MAC ? ['-DOS_MACOSX', '-Ideps/snappy/mac'] : ['-DOS_LINUX', '-Ideps/snappy/linux']),
  ...[LEVELDB, `${LEVELDB}/include`, 'deps/snappy/snappy', HEADERS].map((path) => `-I${path}`),
  `-I${join(ROOT, 'node_modules/napi-macros')}`,
];
/** Only for the file of the CRC, which asks the CPU first. So the binary runs without SSE 4.2. */
const CRC_FLAGS = process.arch === 'x64' ? ['-msse4.2', '-DLEVELDB_PLATFORM_POSIX_SSE'] : [];
/** With `now`, a C library that lacks a symbol fails the load, and not a later call. */
const LINK_FLAGS = IS_MAC ? ['-undefined', 'dynamic_lookup'] : ['-s', '-Wl,-z,now'];

const read = (path) => fs.readFileSync(path, 'utf8');
const run = promisify(execFile);

function cachePath() {
  const { glibcVersionRuntime = '' } = process.report.getReport().header;
  const inputs = [PATCH, import.meta.filename, join(PACKAGE, 'package.json')].map(read);
  const key = createHash('sha256').update(inputs.join() + glibcVersionRuntime);
  const cache = process.env.XDG_CACHE_HOME || join(homedir(), '.cache');
  return join(cache, 'kvs', `leveldb-${PLATFORM}-${key.digest('hex').slice(0, 16)}.node`);
}

/** Needs no `patch` program. The old text of each hunk must occur exactly once in its file. */
function applyPatch(directory) {
  const [, ...files] = read(PATCH).split(/^--- .*\n\+\+\+ b\//m);
  for (const file of files) {
    const [name, ...hunks] = file.split(/^@@.*\n/m);
    const path = join(directory, name.trim());
    for (const hunk of hunks) {
      const parts = read(path).split(hunk.replace(/^\+.*\n|^[- ]/gm, ''));
      if (parts.length !== 2) throw new Error(`the patch does not fit ${name.trim()}`);
      fs.writeFileSync(path, parts.join(hunk.replace(/^-.*\n|^[+ ]/gm, '')));
    }
  }
}

/** Returns the path of the binary. Sources are joined, so that headers are compiled less often. */
async function compile(cwd) {
  for (const name of ['binding.cc', 'deps']) {
    fs.cpSync(join(PACKAGE, name), join(cwd, name), { recursive: true });
  }
  applyPatch(cwd);
  const listed = read(join(cwd, 'deps/leveldb/leveldb.gyp')).match(/(?<=ldbversion\)\/)\S+\.cc/g);
  const units = {
    db: listed.filter((name) => name.startsWith('db/')),
    tables: listed.filter((name) => /^(table|util)\/(?!env_posix)/.test(name)),
    posix: ['util/env_posix.cc', 'port/port_posix.cc'],
    crc: ['port/port_posix_sse.cc'],
    compression: ['snappy.cc', 'snappy-sinksource.cc', 'snappy-stubs-internal.cc'],
    addon: ['binding.cc'],
  };
  const results = await Promise.allSettled(
    Object.entries(units).map(([unit, names]) => {
      fs.writeFileSync(join(cwd, `${unit}.cc`), names.map((one) => `#include "${one}"\n`).join(''));
      const flags = unit === 'crc' ? [...FLAGS, ...CRC_FLAGS] : FLAGS;
      return run(COMPILER, [...flags, '-c', `${unit}.cc`], { cwd });
    }),
  );
  for (const result of results) if (result.status === 'rejected') throw result.reason;
  const objects = Object.keys(units).map((unit) => `${unit}.o`);
  await run(COMPILER, ['-shared', '-pthread', ...LINK_FLAGS, ...objects, '-o', 'a.node'], { cwd });
  await run(process.execPath, ['-e', 'require("./a.node")'], { cwd });
  return join(cwd, 'a.node');
}

/** Replaces the file in one step, because a running server may have it mapped. */
function install(from, to) {
  if (fs.existsSync(to) && fs.readFileSync(to).equals(fs.readFileSync(from))) return;
  fs.mkdirSync(dirname(to), { recursive: true });
  fs.copyFileSync(from, `${to}.${process.pid}`);
  fs.renameSync(`${to}.${process.pid}`, to);
}

async function build(cached) {
  await run(COMPILER, ['--version']).catch(() => {
    throw new Error(`there is no C++ compiler (${COMPILER})`);
  });
  if (!fs.existsSync(HEADERS)) throw new Error(`the headers of Node.js are not in ${HEADERS}`);
  fs.mkdirSync(dirname(cached), { recursive: true });
  process.stdout.write('Compiling LevelDB, once for this machine\n');
  const directory = fs.mkdtempSync(join(tmpdir(), 'kvs-leveldb-'));
  try {
    install(await compile(directory), cached);
  } finally {
    fs.rmSync(directory, { recursive: true, force: true });
  }
}

const target = join(ROOT, 'dist/leveldb', `${PLATFORM}.node`);
try {
  const cached = cachePath();
  if (!fs.existsSync(cached)) await build(cached);
  install(cached, target);
} catch (error) {
  // It may be of another patch.
  fs.rmSync(target, { force: true });
  process.stderr.write(`LevelDB was not built: ${error.message}\n`);
  process.exitCode = 1;
}
