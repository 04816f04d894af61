import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

import { expect, test } from '@jest/globals';

import { verdictsOf, verdictText } from '../../../src/tools/bench/weather/goals.js';
import { wrongEpochs } from '../../../src/tools/bench/weather/outages.js';
import { keepWeatherRow, withWeather } from '../../../src/tools/bench/weather/page.js';

test('a goal is met up to its ratio, and is not judged without the figure to compare with', () => {
  const kvs = { writeP50: 3, writeP99: 20, readP99: 21, failed: 1 };
  const etcd = { writeP99: 10, readP99: 10 };
  expect(verdictsOf('stutter', { kvs, etcd }, undefined).map(verdictText)).toEqual([
    'write p99 at most 2 × etcd (2×): met',
    'read p99 at most 2 × etcd (2.1×): **missed**',
    'write p50 at most 1.5 × calm: not measured',
    'failed at most 0: **missed**',
  ]);
});

test('a row replaces only itself, and both programs keep the part of the other', () => {
  const docs = mkdtempSync(join(tmpdir(), 'kvs-weather-'));
  try {
    const page = join(docs, 'benchmarks.md');
    const keep = (name: 'calm' | 'slow', writeP50: number): void =>
      keepWeatherRow(docs, name, { kvs: { writeP50 }, extent: '1 s', occasion: 'here' });
    writeFileSync(page, '# Peers\n');
    keep('calm', 7);
    keep('slow', 3);
    keep('calm', 2);
    const text = readFileSync(page, 'utf8');
    expect(text.match(/^# Peers|write p50 \d ms|calm \(1\.5×\): met/gm)).toEqual([
      '# Peers',
      'write p50 2 ms',
      'write p50 3 ms',
      'calm (1.5×): met',
    ]);
    expect(withWeather('# Peers\n', docs)).toBe(text);
  } finally {
    rmSync(docs, { recursive: true });
  }
});

test('an epoch is wrong if it is missing, published twice, or seen with another content', () => {
  const published = [1, 3, 3, 4, 5].map((epoch) => ({ epoch, reason: 'joined' }));
  const seen = [
    { epoch: 4, reason: 'down' },
    { epoch: 5, reason: 'joined' },
    { epoch: 6, reason: 'joined' },
  ];
  expect(wrongEpochs(published, seen)).toEqual([2, 3, 4, 6]);
});
