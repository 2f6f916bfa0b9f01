// A scatter plot of clean against robust accuracy, with numbered points and their intervals.

import { svg } from './page.js';

const margin = { left: 46, right: 14, top: 12, bottom: 42 };
const labelSize = 15;

// createAxis returns round ticks that cover the values, and a function from a value to a pixel.
function createAxis(values, from, to) {
  const low = Math.min(...values);
  const high = Math.max(...values);
  const maxTicks = Math.abs(to - from) / 50;
  const step = [1, 2, 5, 10, 20].find(s => (high - low) / s < maxTicks) ?? 25;
  const first = Math.floor(low / step) * step;
  const last = Math.max(Math.ceil(high / step) * step, first + step);
  const ticks = Array.from({ length: (last - first) / step + 1 }, (_, i) => first + i * step);
  return { ticks, place: v => from + ((to - from) * (v - first)) / (last - first) };
}

// placeLabel returns the nearest spot around a point that is free, and adds it to taken.
function placeLabel({ x, y }, taken) {
  const directions = [[1, -1], [-1, -1], [1, 1], [-1, 1]];
  const spots = [1, 2.4, 3.8].flatMap(far => directions.map(([dx, dy]) => ({ x: x + 11 * far * dx, y: y + 11 * dy })));
  const isFree = spot => taken.every(other => Math.hypot(other.x - spot.x, other.y - spot.y) >= labelSize - 1);
  const spot = spots.find(isFree) ?? spots[0];
  taken.push(spot);
  return spot;
}

// drawScatter returns the plot. Each point has a number, a colour, a title, and the fields of a robust accuracy.
export function drawScatter(points, width) {
  const height = Math.min(420, Math.max(280, 0.7 * width));
  const bottom = height - margin.bottom;
  const right = width - margin.right;
  const listEnds = (value, range) => (range ? [range.low, range.high] : [value]);
  const x = createAxis(points.flatMap(p => listEnds(p.clean_top1, p.clean_interval)), margin.left, right);
  const y = createAxis(points.flatMap(p => listEnds(p.top1, p.interval)), bottom, margin.top);

  const grid = [
    ...x.ticks.flatMap(v => [
      svg('line', { class: 'grid', x1: x.place(v), x2: x.place(v), y1: margin.top, y2: bottom }),
      svg('text', { x: x.place(v), y: bottom + 16, 'text-anchor': 'middle' }, v)]),
    ...y.ticks.flatMap(v => [
      svg('line', { class: 'grid', x1: margin.left, x2: right, y1: y.place(v), y2: y.place(v) }),
      svg('text', { x: margin.left - 7, y: y.place(v) + 4, 'text-anchor': 'end' }, v)]),
    svg('text', { x: (margin.left + right) / 2, y: height - 6, 'text-anchor': 'middle' }, 'clean top-1, %'),
    svg('text', { transform: `translate(13 ${(margin.top + bottom) / 2}) rotate(-90)`, 'text-anchor': 'middle' }, 'robust top-1, %'),
  ];

  const placed = points.map(p => ({ ...p, x: x.place(p.clean_top1), y: y.place(p.top1), stroke: `var(--${p.colour})` }));
  const bars = placed.filter(p => p.interval).map(p => svg('path', {
    d: `M${x.place(p.clean_interval.low)} ${p.y}H${x.place(p.clean_interval.high)}M${p.x} ${y.place(p.interval.low)}V${y.place(p.interval.high)}`,
    stroke: p.stroke, opacity: 0.35,
  }));
  const markers = placed.map(p =>
    svg('circle', { cx: p.x, cy: p.y, r: 5, stroke: p.stroke, 'stroke-width': 2, fill: p.warnings ? 'var(--card)' : p.stroke }, svg('title', {}, p.title)));
  const taken = [...placed];
  const numbers = placed.map(p => {
    const spot = placeLabel(p, taken);
    return svg('text', { class: 'number', x: spot.x, y: spot.y + 4, 'text-anchor': 'middle' }, p.number);
  });
  return svg('svg', { width, height, role: 'img', 'aria-label': 'Clean against robust accuracy. The table has the values.' }, grid, bars, markers, numbers);
}
