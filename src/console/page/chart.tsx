import { useEffect, useRef, useState } from 'preact/hooks';
import UPlot from 'uplot';

import { CHART_MS, type LoadPoint, POINT_MS } from '../protocol.js';
import { clockTime } from './format.js';
import { Swatch } from './parts.js';

const HEIGHT = 190;
/** The axis of time covers at least this, so that a young cluster does not fill it. */
const LEAST_MS = 60_000;
const DARK = matchMedia('(prefers-color-scheme: dark)');

export interface ChartLine {
  readonly name: string;
  readonly field: keyof LoadPoint;
  /** Name of a variable of the style sheet. */
  readonly color: string;
  readonly isDashed?: boolean;
  /** Marks a line of faults, which is not drawn at 0. The legend has this text if it is all 0. */
  readonly ifNone?: string;
}

interface ChartProps {
  readonly points: readonly LoadPoint[];
  /** The other properties must not change. */
  readonly lines: readonly ChartLine[];
  readonly format: (value: number) => string;
  readonly isLogarithmic?: boolean;
}

/** Lines over time. The legend has the newest values as text, or those at the pointer. */
export function Chart(props: ChartProps) {
  const { points, lines, format } = props;
  const box = useRef<HTMLDivElement>(null);
  const plot = useRef<UPlot | null>(null);
  const [pointed, setPointed] = useState<number | null>(null);
  useEffect(() => {
    const made = new UPlot(optionsOf(props, setPointed), [[]], box.current!);
    plot.current = made;
    const sizes = new ResizeObserver(([entry]) => {
      made.setSize({ width: entry!.contentRect.width, height: HEIGHT });
    });
    sizes.observe(box.current!);
    const repaint = (): void => made.redraw(false);
    DARK.addEventListener('change', repaint);
    return () => {
      DARK.removeEventListener('change', repaint);
      sizes.disconnect();
      made.destroy();
    };
  }, []);
  useEffect(() => {
    const columns = lines.map((line) => valuesOf(line, points));
    plot.current!.setData([points.map(({ atMs }) => atMs), ...columns]);
  }, [points]);
  const shown = points[pointed ?? points.length - 1];
  return (
    <>
      <div ref={box} class="chart" aria-hidden="true" />
      <ul class="legend">
        {lines.map(({ name, field, color, isDashed, ifNone }) =>
          ifNone !== undefined && !points.some((point) => point[field]) ? (
            <li class="muted">{points.length > 0 && ifNone}</li>
          ) : (
            <li class={isDashed === true ? 'dashed' : ''}>
              <Swatch color={`var(${color})`} />
              {name}{' '}
              <strong>{typeof shown?.[field] === 'number' ? format(shown[field]) : '–'}</strong>
            </li>
          ),
        )}
        {pointed !== null && shown && <li class="muted">{clockTime(shown.atMs)}</li>}
      </ul>
    </>
  );
}

function valuesOf({ field, ifNone }: ChartLine, points: readonly LoadPoint[]): (number | null)[] {
  const values = points.map((point) => point[field]);
  if (ifNone === undefined) return values;
  // The zeros beside a fault stay, so that it is drawn as a peak.
  return values.map((value, at) => (values[at - 1] || value || values[at + 1] ? value : null));
}

/** A canvas cannot use CSS variables, so they are read at each paint. */
function paint(variable: string, alpha = ''): () => string {
  return () => getComputedStyle(document.body).getPropertyValue(variable).trim() + alpha;
}

function optionsOf(
  { lines, format, isLogarithmic = false }: ChartProps,
  onPointed: (index: number | null) => void,
): UPlot.Options {
  const axis = {
    stroke: paint('--muted'),
    font: `11px ${getComputedStyle(document.body).fontFamily}`,
    ticks: { show: false },
  };
  return {
    width: 300,
    height: HEIGHT,
    ms: 1,
    padding: [10, 24, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false }, points: { show: false } },
    hooks: { setCursor: [({ cursor }) => onPointed(cursor.idx ?? null)] },
    scales: {
      x: {
        range: (_, first, last) => {
          const end = last ?? Date.now();
          return [Math.max(end - CHART_MS, Math.min(first ?? end, end - LEAST_MS)), end];
        },
      },
      y: isLogarithmic
        ? { distr: 3, range: (_, least, most) => decadesAround(least || 1, most || 1) }
        : { range: (_, __, most) => [0, 1.15 * (most || 1)] },
    },
    axes: [
      {
        ...axis,
        size: 26,
        gap: 9,
        space: 80,
        incrs: [3, 6, 12, 24, 60].map((points) => points * POINT_MS),
        grid: { show: false },
        values: (_, times) => times.map(clockTime),
      },
      {
        ...axis,
        size: 58,
        space: 36,
        grid: { stroke: paint('--line'), width: 1 },
        values: (_, values) => values.map(format),
        ...(isLogarithmic && { splits: decadesOf, filter: (_: UPlot, all: number[]) => all }),
      },
    ],
    series: [
      {},
      ...lines.map(({ color, isDashed = false }) => ({
        stroke: paint(color),
        width: isDashed ? 1.25 : 2,
        // A latency between two idle intervals has no line.
        points: { show: false, size: 4, filter: isolatedIn },
        ...(isDashed ? { dash: [5, 4] } : !isLogarithmic && { fill: paint(color, '14') }),
      })),
    ],
  };
}

function decadesAround(least: number, most: number): [number, number] {
  return [10 ** Math.floor(Math.log10(least)), 10 ** (Math.floor(Math.log10(most)) + 1)];
}

function decadesOf(_: UPlot, __: number, least: number, most: number): number[] {
  const length = Math.round(Math.log10(most / least)) + 1;
  return Array.from({ length }, (___, at) => least * 10 ** at);
}

function isolatedIn({ data }: UPlot, series: number): number[] {
  const values = Array.from(data[series] ?? [], (value) => value ?? null);
  const has = (at: number): boolean => (values[at] ?? null) !== null;
  return Array.from(values.keys()).filter((at) => has(at) && !has(at - 1) && !has(at + 1));
}
