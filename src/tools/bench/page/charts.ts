// Bar charts as static SVG, drawn by Apache ECharts. It is installed in scripts/docs.
import { createRequire } from 'node:module';
import { join } from 'node:path';

import { FIGURES, isMoreBetter, threeDigits } from '../figures.js';
import { ROOT } from '../machine.js';
import { namesIn, ratioOf, type Sample, shownValueOf } from '../results.js';
import type { Section } from './sections.js';

/** The colours of the console. Each has a background, because a page's theme may be the other. */
export const THEMES = {
  light: {
    background: '#ffffff',
    text: '#1a1f2b',
    bars: ['#2f5fd0', '#975a00', '#5d6577', '#13744a'],
  },
  dark: {
    background: '#181c25',
    text: '#e6e9f0',
    bars: ['#7ea6ff', '#f0b34e', '#9aa3b5', '#52cc92'],
  },
} as const;
export type Theme = keyof typeof THEMES;

/** In pixels. The name of a row is in the gap above its bars, so that a chart fits a telephone. */
const SIZE = { width: 420, margin: 12, top: 72, bar: 16, gap: 30 } as const;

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
  return charts.flatMap(({ name, title, figure, rows: pattern, isRelative }) => {
    const samples = all.filter((one) => figure in one.figures && (pattern?.test(one.row) ?? true));
    const rows = namesIn(samples, 'row');
    const sides = namesIn(samples, 'side').map((side) => {
      const values = rows.map((row) => {
        const cell = { row, side, figure };
        return isRelative ? ratioOf(samples, cell, samples[0]!.side) : shownValueOf(samples, cell);
      });
      return { name: side, values };
    });
    const better = `${isMoreBetter(figure) ? 'more' : 'less'} is better`;
    const whole = isRelative ? title : `${title}: ${FIGURES[figure]} (${better})`;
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
  const { width, margin, top, bar, gap } = SIZE;
  const height = top + rows.length * (sides.length * bar + gap);
  const chart = echarts.init(null, null, { renderer: 'svg', ssr: true, width, height });
  chart.setOption({
    animation: false,
    backgroundColor: background,
    color: bars,
    textStyle: { fontFamily: 'Helvetica, Arial, sans-serif' },
    title: {
      text: title,
      left: margin,
      top: margin,
      padding: 0,
      textStyle: { color, fontSize: 15 },
    },
    legend: { left: margin, top: 38, padding: 0, itemWidth: 14, itemGap: 24, textStyle: { color } },
    grid: { left: margin, right: 64, top, bottom: 0, outerBoundsMode: 'none' },
    xAxis: { show: false, max: 'dataMax' },
    yAxis: {
      data: rows,
      inverse: true,
      axisLine: { show: false },
      axisLabel: {
        color,
        interval: 0,
        inside: true,
        margin: 0,
        verticalAlign: 'bottom',
        padding: [0, 0, (sides.length * bar) / 2 + 4, 0],
      },
    },
    series: sides.map(({ name, values }) => ({
      name,
      type: 'bar',
      data: values,
      silent: true,
      barWidth: bar,
      barGap: 0,
      label: { show: true, position: 'right', color, fontSize: 12, formatter: labelOf },
    })),
  });
  const svg = chart.renderToSVGString();
  chart.dispose();
  return `${svg}\n`;
}

function labelOf({ value }: { value: number }): string {
  return threeDigits(value);
}
