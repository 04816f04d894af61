// Five of Twitter's cache clusters, from the statistics of their traces: Yang, Yue and Rashmi, "A
// large scale analysis of hundreds of in-memory cache clusters at Twitter" (OSDI 2020),
// https://github.com/twitter/cache-trace, licence CC BY 4.0. They span the value sizes of the
// clusters that have only `get` and `set`.
import { count } from '../../cli/output.js';
import { type Mix, RequestKind } from '../../cli/workload/mix.js';

const [HOUR, DAY] = [3600, 86_400];

interface Cache {
  readonly keyBytes: number;
  readonly valueBytes: number;
  /** Share of `set`. */
  readonly writes: number;
  /** Exponent of Zipf's law. */
  readonly exponent: number;
  /** Times to live in seconds, with their shares. */
  readonly ttls: Readonly<Record<number, number>>;
}

const CLUSTERS: Readonly<Record<string, Cache>> = {
  cluster27: {
    keyBytes: 66,
    valueBytes: 8,
    writes: 0.15,
    exponent: 1.065,
    ttls: {
      [92.6 * DAY]: 0.28,
      [DAY]: 0.25,
      [HOUR]: 0.2,
      [4 * HOUR]: 0.18,
      [6 * HOUR]: 0.06,
      [12 * HOUR]: 0.02,
    },
  },
  cluster40: {
    keyBytes: 44,
    valueBytes: 155,
    writes: 0.5,
    exponent: 0.8551,
    ttls: { [8 * HOUR]: 0.95, [DAY]: 0.05 },
  },
  cluster12: {
    keyBytes: 44,
    valueBytes: 1030,
    writes: 0.8,
    exponent: 0.3048,
    ttls: { 300: 0.98, 299: 0.02 },
  },
  cluster37: {
    keyBytes: 72,
    valueBytes: 20_134,
    writes: 0.37,
    exponent: 0.4251,
    ttls: { 20: 0.91, 300: 0.06, [2 * HOUR]: 0.02, 600: 0.01 },
  },
  cluster50: {
    keyBytes: 18,
    valueBytes: 67_485,
    writes: 0.48,
    exponent: 1.2816,
    ttls: { 900: 0.73, 1200: 0.24, 1199: 0.03 },
  },
};

export const CACHES: readonly Mix[] = Object.entries(CLUSTERS).map(([name, cache]) => {
  const { keyBytes, valueBytes, writes, exponent, ttls } = cache;
  return {
    name,
    about: `values of ${count(valueBytes)} B, ${Math.round(100 * writes)} % writes`,
    shares: [
      [RequestKind.Read, 1 - writes],
      [RequestKind.Update, writes],
    ],
    skew: { by: 'zipf', exponent },
    keyBytes,
    valueBytes,
    ttls: Object.entries(ttls).map(([seconds, share]) => [
      Math.round(1000 * Number(seconds)),
      share,
    ]),
  };
});
