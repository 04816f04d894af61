import { expect, test } from '@jest/globals';

import { pointsOf, rateOf, type ServerSamples } from '../../src/console/load.js';

const NOW = 102_000;

/** A server with 100 reads/s of 1 to 2 ms, of which one in 50 takes 2 to 10 ms. */
function steady(agesMs: readonly number[]): ServerSamples {
  const samples = agesMs.map((ageMs) => {
    const reads = (NOW - ageMs) / 10;
    const counts = { reads, writes: 0, failures: 0, writeLatency: [0, 0, 0, 0] };
    return { ageMs, uptimeMs: NOW - ageMs, ...counts, readLatency: [0, 49 * reads, reads, 0] };
  });
  return { samples, atMs: NOW, latencyBoundsMs: [1, 2, 10] };
}

test('servers whose samples have different times add up to even rates', () => {
  const servers = [steady([19_000, 14_000, 9000, 4000, 0]), steady([21_500, 11_500, 6500, 0])];
  const points = pointsOf(servers, NOW - 15_000, NOW);
  expect(points.map(({ atMs }) => atMs)).toEqual([90_000, 95_000, 100_000]);
  for (const point of points) {
    expect(point.reads).toBeCloseTo(200);
    expect(point.readP50Ms).toBeCloseTo(1.51);
    expect(point.readP99Ms).toBeCloseTo(6);
    expect(point).toMatchObject({ writes: 0, writeP50Ms: null });
  }
  expect(rateOf(servers[0]!.samples)).toBeCloseTo(100);
});

test('a server that has just started has no points and no rate', () => {
  expect(pointsOf([steady([0]), steady([])], 0, NOW)).toEqual([]);
  expect([rateOf([]), rateOf(steady([0]).samples)]).toEqual([0, 0]);
});
