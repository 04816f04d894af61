// This build reads what each release has stored (C1). migration.long.test.ts has the clusters.
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import process from 'node:process';
import { gunzipSync } from 'node:zlib';

import { fromBinary } from '@bufbuild/protobuf';
import { FileDescriptorSetSchema } from '@bufbuild/protobuf/wkt';
import { describe, expect, jest, test } from '@jest/globals';

import { ENUMS } from '../../../src/wire/gen/fields.js';
import { program, start } from '../embedded/support.js';
import { clientOf, newCluster, startCluster } from '../support.js';
import { expectContent, FIXTURES, refusalOf, sha256, unpack } from './fixtures.js';

jest.setTimeout(120_000);

/** The checksum of each folder. Users have such data, so a row never changes. */
const FROZEN = {
  '0.1.0': '35b5a5be3124ec9b877974648c7f808d',
  '516481ae-1': '5be501fbb07822d214d31d944155501d',
  '516481ae-3': '69f90c797de733df52cf5fcbfa58b918',
  '516481ae-4': 'cf701d438c83ed18a715f0411b88bac3',
  '516481ae-e6106958-1': '58276d914cc86ea0e71577b82c190a6d',
  '516481ae-e6106958-4': 'f05cedc80af7d5602730bcd62e9f11c3',
  'e6106958-1': 'fa4dea8d6f51d0241acdec54301538c9',
  'e6106958-4': '85a70b6b0417957961c0b1f542d74ee4',
};

function checksums(): Record<string, string> {
  const all = readdirSync(FIXTURES).map((fixture) => {
    const names = readdirSync(join(FIXTURES, fixture)).toSorted();
    const files = names.map((name) => readFileSync(join(FIXTURES, fixture, name)));
    return [fixture, sha256(Buffer.concat(files)).slice(0, 32)];
  });
  return Object.fromEntries(all);
}

test('no released fixture changes, also not through `make fixtures`', async () => {
  const script = join(FIXTURES, '../../scripts/fixtures.ts');
  expect(await start([process.execPath, script, '--name', '0.1.0']).ended).toMatchObject({
    code: 1,
  });
  expect(checksums()).toEqual(FROZEN);
});

test('a store without hash tags is refused, and is whole after the command that is named', async () => {
  const { directory, paths } = await unpack('516481ae-1');
  const [name, ...args] = await refusalOf(paths[0]!);
  expect(await start(program(name!, ...args)).ended).toMatchObject({ code: 0 });
  const cluster = newCluster(directory);
  await cluster.start(1);
  await expectContent(await clientOf(cluster), '516481ae-1');
});

const releases = readdirSync(FIXTURES).filter((one) =>
  existsSync(join(FIXTURES, one, 'proto.binpb.gz')),
);

describe.each(releases)('from kvs %s', (release) => {
  const path = (name: string): string => join(FIXTURES, release, name);

  test('the data directories are served', async () => {
    const cluster = newCluster((await unpack(release)).directory);
    await cluster.start(1);
    await cluster.settled(1);
    await expectContent(await clientOf(cluster), release);
  });

  test('the backup is restored', async () => {
    const cluster = await startCluster(1);
    expect(await cluster.client(['restore', path('backup.kvs'), '--with-users'])).toMatchObject({
      code: 0,
    });
    await expectContent(await clientOf(cluster), release, true);
  });

  test('clients can decode the view, because its enumerations have no further values', () => {
    const image = gunzipSync(readFileSync(path('proto.binpb.gz')));
    const { file } = fromBinary(FileDescriptorSetSchema, new Uint8Array(image));
    const { enumType } = file.find(({ name }) => name === 'kvs/v1/view.proto')!;
    expect(enumType.length).toBeGreaterThan(0);
    for (const { name, value } of enumType) {
      expect(ENUMS[name as keyof typeof ENUMS]).toEqual(value.map(({ number }) => number));
    }
  });
});
