// Makes the programs of a later release from dist, which has no switch for that. They differ only
// in the version numbers that they state.
//
//   node test/e2e/upgrade/test-build.js DIRECTORY NAME OLDEST_PROTOCOL NEWEST_PROTOCOL
import assert from 'node:assert/strict';
import { cpSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join, resolve } from 'node:path';
import process from 'node:process';

const ROOT = resolve(import.meta.dirname, '../../..');
const [directory, name, oldest, newest] = process.argv.slice(2);
const stated = { name, oldestProtocol: Number(oldest), newestProtocol: Number(newest) };
const BUILD = /(?<=\bBUILD = )\{ name: .*?\}/;

const programs = join(directory, 'dist/programs');
cpSync(join(ROOT, 'dist/programs'), programs, { recursive: true });
const stating = readdirSync(programs)
  .map((file) => [join(programs, file), readFileSync(join(programs, file), 'utf8')])
  .filter(([, text]) => BUILD.test(text));
// The script of the client, and a module of the daemons.
assert.equal(stating.length, 2);
for (const [path, text] of stating)
  writeFileSync(path, text.replace(BUILD, JSON.stringify(stated)));
cpSync(join(ROOT, 'bin'), join(directory, 'bin'), { recursive: true });
symlinkSync(join(ROOT, 'dist/leveldb'), join(directory, 'dist/leveldb'));
symlinkSync(join(ROOT, 'node_modules'), join(directory, 'node_modules'));
writeFileSync(join(directory, 'package.json'), JSON.stringify({ version: name, type: 'module' }));
