// Bar charts as static SVG, drawn by Apache ECharts. It is installed in scripts/docs.
import { createRequire } from 'node:module';
import { join } from 'node:path';

import { FIGURES, isMoreBetter, threeDigits } from '../figures.js';
import { ROOT } from '../machine.js';
import { namesIn, type Sample, valueOf } from '../results.js';
import type { Section } from './sections.js';

/** Each has a background, because a site's theme may differ from that of the browser. */
export const THEMES = {
  light: {
    background: '#ffffff',
    text: '#1f2328',
    bars: ['#0969da', '#bc4c00', '#6e7781', '#1a7f37'],
  },
  dark: {
    background: '#0d1117',
    text: '#e6edf3',
    bars: ['#4493f8', '#f0883e', '#9198a1', '#3fb950'],
  },
} as const;
export type Theme = keyof typeof THEMES;

/** In pixels. `labels`: the width for the names of the rows. */
const SIZE = { width: 820, labels: 340, top: 44, bottom: 8, bar: 13, gap: 10 } as const;

export interface Chart {
  readonly name: string;
  readonly title: string;
  readonly rows: readonly string[];
  /** A value for each row; undefined where the side has none. */
  readonly sides: readonly { name: string; values: (number | undefined)[] }[];
}

/** The parts of ECharts that are used here. */
interface Library {
  init(
    element: null,
    theme: null,
    options: object,
  ): { setOption(option: object): void; renderToSVGString(): string; dispose(): void };
}

export function chartsOf({ charts = [] }: Section, all: readonly Sample[]): Chart[] {
  return charts.flatMap(({ name, title, figure, rows: pattern }) => {
    const samples = all.filter((one) => figure in one.figures && (pattern?.test(one.row) ?? true));
    const rows = namesIn(samples, 'row');
    const sides = namesIn(samples, 'side').map((side) => {
      return { name: side, values: rows.map((row) => valueOf(samples, { row, side, figure })) };
    });
    const better = `${isMoreBetter(figure) ? 'more' : 'less'} is better`;
    const whole = `${title}: ${FIGURES[figure]} (${better})`;
    return rows.length > 0 ? [{ name, title: whole, rows, sides }] : [];
  });
}

/** Returns the path of a chart's file, from the folder of the page. */
export function fileOf({ name }: Chart, theme: Theme): string {
  return `benchmarks/${name}-${theme}.svg`;
}

export function svgOf({ title, rows, sides }: Chart, theme: Theme): string {
  const echarts = createRequire(join(ROOT, 'scripts/docs/package.json'))('echarts') as Library;
  const { background, text: color, bars } = THEMES[theme];
  const { width, labels, top, bottom, bar, gap } = SIZE;
  const height = top + bottom + rows.length * (sides.length * bar + gap);
  const chart = echarts.init(null, null, { renderer: 'svg', ssr: true, width, height });
  chart.setOption({
    animation: false,
    backgroundColor: background,
    color: bars,
    textStyle: { fontFamily: 'Helvetica, Arial, sans-serif' },
    title: { text: title, left: 8, top: 8, textStyle: { color, fontSize: 15 } },
    legend: { right: 8, top: 10, itemGap: 16, textStyle: { color } },
    grid: { left: labels, right: 60, top, bottom, outerBoundsMode: 'none' },
    xAxis: { show: false, max: 'dataMax' },
    yAxis: { data: rows, inverse: true, axisLabel: { color, interval: 0 } },
    series: sides.map(({ name, values }) => ({
      name,
      type: 'bar',
      data: values,
      silent: true,
      barWidth: bar,
      barGap: 0,
      label: { show: true, position: 'right', color, fontSize: 11, formatter: labelOf },
    })),
  });
  const svg = chart.renderToSVGString();
  chart.dispose();
  return `${svg}\n`;
}

function labelOf({ value }: { value: number }): string {
  return threeDigits(value);
}
