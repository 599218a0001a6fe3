// A line chart of a time series. The pointer or the arrow keys select a point.

import { useState } from "preact/hooks";
import type { TrafficPoint } from "../api/traffic";
import { clock } from "../format";

export interface Series {
  name: string;
  value: (point: TrafficPoint) => number | null;
}

interface Props {
  title: string;
  points: TrafficPoint[];
  series: Series[];
  format: (value: number | null) => string; /** The axis, if it does not start at zero. */
  range?: [number, number];
}

/** The next number of the form 1, 2 or 5 times a power of ten. */
function axisEnd(highest: number): number {
  if (highest <= 0) return 1;
  const power = 10 ** Math.floor(Math.log10(highest));
  return power * ([1, 2, 5].find((step) => step * power >= highest) ?? 10);
}

/** Missing values interrupt the line. A value between two gaps becomes a dot. */
function linePath(heights: (number | null)[], x: (index: number) => number): string {
  return heights
    .map((y, index) => {
      if (y === null) return "";
      const point = `${x(index).toFixed(2)} ${y.toFixed(2)}`;
      return heights[index - 1] == null ? `M${point}h0.01` : `L${point}`;
    })
    .join("");
}

export function Chart({ title, points, series, format, range }: Props) {
  const [selected, select] = useState<number>();
  const last = points.length - 1;
  const values = series.map(({ value }) => points.map(value));
  const [low, high] = range ?? [0, axisEnd(Math.max(0, ...values.flat().map((v) => v ?? 0)))];
  const x = (index: number) => (last > 0 ? (index / last) * 100 : 100);
  const y = (value: number | null) =>
    value === null ? null : ((high - value) / (high - low)) * 100;
  const index = Math.max(0, Math.min(selected ?? last, last));
  const [first, point, end] = [points[0], points[index], points[last]];
  if (!first || !point || !end) return null;
  const readings = series.map(({ name, value }) => `${name} ${format(value(point))}`.trim());
  return (
    <figure class="chart">
      <figcaption>
        <strong>{title}</strong>
        {selected !== undefined && <span class="muted">{clock(point.at)}</span>}
        {readings.map((text, line) => (
          <span key={line} class={`reading line-${line}`}>
            {text}
          </span>
        ))}
      </figcaption>
      <div class="axis-y" aria-hidden="true">
        {[high, (high + low) / 2, low].map((value) => (
          <span key={value}>{format(value)}</span>
        ))}
      </div>
      <div class="plot">
        <svg viewBox="0 0 100 100" preserveAspectRatio="none" aria-hidden="true">
          <path class="grid" d="M0 0H100M0 50H100M0 100H100" />
          {selected !== undefined && <path class="cursor" d={`M${x(index)} 0V100`} />}
          {values.map((line, number) => (
            <path key={number} class={`line line-${number}`} d={linePath(line.map(y), x)} />
          ))}
          {values.map(
            (line, number) =>
              line[index] != null && (
                <path
                  key={`dot ${number}`}
                  class={`line dot line-${number}`}
                  d={linePath([y(line[index])], () => x(index))}
                />
              ),
          )}
        </svg>
        <input
          type="range"
          min={0}
          max={last}
          value={index}
          aria-label={`${title} over time`}
          aria-valuetext={`${clock(point.at)}: ${readings.join(", ")}`}
          onInput={(event) => select(event.currentTarget.valueAsNumber)}
          onPointerMove={(event) =>
            select(Math.round((event.offsetX / event.currentTarget.clientWidth) * last))
          }
          onPointerLeave={() => select(undefined)}
          onBlur={() => select(undefined)}
        />
      </div>
      <div class="axis-x" aria-hidden="true">
        <span>{clock(first.at)}</span>
        <span>{clock(end.at)}</span>
      </div>
    </figure>
  );
}
