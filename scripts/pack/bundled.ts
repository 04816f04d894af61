// The packages whose code is copied into our files. npm does not install them, so we ship their
// terms. All other dependencies stay packages of their own, with their own licence files.
import { readFileSync } from 'node:fs';

import type { Metafile } from 'esbuild';

const read = (path: string): string =>
  readFileSync(new URL(`../../${path}`, import.meta.url), 'utf8');

/** In the modules that applications import. */
export const IN_LIBRARIES = ['@bufbuild/protobuf'];
const PROTOBUFJS = 'aspromise base64 codegen eventemitter fetch float path pool utf8';
/**
 * In dist/programs. Every start needs the first two. protobufjs, which the packages of gRPC need,
 * has an install script, so pnpm would refuse it as a dependency.
 */
export const IN_PROGRAMS = [
  ...IN_LIBRARIES,
  'commander',
  '@grpc/grpc-js',
  '@grpc/proto-loader',
  '@js-sdsl/ordered-map',
  'lodash.camelcase',
  'long',
  'protobufjs',
  ...PROTOBUFJS.split(' ').map((name) => `@protobufjs/${name}`),
];
/** In the page of the console. */
export const IN_CONSOLE = ['preact', 'uplot'];
const SNAPPY = 'classic-level/deps/snappy/snappy';
/** In dist/leveldb: the binary, its sources, and its JavaScript. */
export const IN_LEVELDB = [
  'classic-level',
  'classic-level/deps/leveldb/leveldb-1.20',
  SNAPPY,
  'napi-macros',
  'node-api-headers',
  'abstract-level',
  'level-supports',
  'level-transcoder',
  'maybe-combine-errors',
  'module-error',
];

/** Throws if a build of esbuild contains code of a package that is not in `names`. */
export function checkBundled(metafile: Metafile, names: readonly string[]): void {
  for (const path of Object.keys(metafile.inputs)) {
    const [, name] = /.*node_modules\/((?:@[^/]+\/)?[^/]+)/.exec(path) ?? [];
    if (name !== undefined && !names.includes(name)) {
      throw new Error(`${name} is bundled without its licence: add it to scripts/pack/bundled.ts`);
    }
  }
}

/** Returns the copyright notices and licences of the packages. */
export function termsOf(names: readonly string[]): string {
  return names.map((name) => `--- ${name} ---\n\n${licenseOf(name).trim()}\n`).join('\n');
}

function licenseOf(name: string): string {
  if (name === SNAPPY) return read(`node_modules/${name}/COPYING`);
  if (name === 'maybe-combine-errors') return read(`node_modules/${name}/LICENSE.md`);
  if (name !== '@bufbuild/protobuf') return read(`node_modules/${name}/LICENSE`);
  // This package has its terms only in the comments at the top of its files.
  const headOf = (file: string): string =>
    /^(?:\/\/.*\n)+/.exec(read(`node_modules/${name}/dist/esm/${file}`))![0];
  const heads = ['wire/binary-encoding.js', 'wire/varint.js'].map(headOf);
  return heads.join('\n').replace(/^\/\/ ?/gm, '');
}
