import { BOUNDS_MS, type Histogram } from './histogram.js';

/** Most namespaces that get a label of their own, and the label of the rest. */
export const NAMED_NAMESPACES = 100;
export const OTHER_NAMESPACES = '(other)';

export type Labels = Readonly<Record<string, string>>;

/** The value of a metric without labels, or its series. Null: it has no value at present. */
export type Series<T = number> = T | null | readonly (readonly [Labels, T])[];

interface Sample {
  readonly metricName?: string;
  readonly labels: Labels;
  readonly value: number;
}

/** The metrics of one scrape. docs/metrics.md lists them, with the same descriptions. */
export class MetricsPage {
  private readonly metrics: object[] = [];

  gauge(name: string, help: string, series: Series): void {
    this.add(name, help, 'gauge', samplesOf(series));
  }

  counter(name: `${string}_total`, help: string, series: Series): void {
    this.add(name, help, 'counter', samplesOf(series));
  }

  histogram(name: `${string}_seconds`, help: string, series: Series<Histogram>): void {
    const values = listOf(series).flatMap(([labels, { counts, sumMs }]) => {
      let count = 0;
      const buckets = Array.from(counts, (own, at): Sample => {
        const le = at < BOUNDS_MS.length ? String(BOUNDS_MS[at]! / 1000) : '+Inf';
        count += own;
        return { metricName: `${name}_bucket`, labels: { ...labels, le }, value: count };
      });
      const sum = { metricName: `${name}_sum`, labels, value: sumMs / 1000 };
      return [...buckets, sum, { metricName: `${name}_count`, labels, value: count }];
    });
    this.add(name, help, 'histogram', values);
  }

  /**
   * Returns Prometheus text. Series with equal labels are added up. The library is loaded at the
   * first scrape, so that a daemon starts sooner.
   */
  async text(): Promise<string> {
    const { AggregatorRegistry } = await import('prom-client');
    return AggregatorRegistry.aggregate([this.metrics]).metrics();
  }

  private add(name: string, help: string, type: string, values: readonly Sample[]): void {
    this.metrics.push({ name, help, type, values, aggregator: 'sum' });
  }
}

function listOf<T>(series: Series<T>): readonly (readonly [Labels, T])[] {
  if (series === null) return [];
  return Array.isArray(series) ? series : [[{}, series as T]];
}

function samplesOf(series: Series): Sample[] {
  return listOf(series).map(([labels, value]) => ({ labels, value }));
}
