// One chart: uPlot in the page's colours, with the newest values in its legend, walked through with the arrow keys, told to
// screen readers in a sentence, and drawn anew when the colours change.

import uPlot from './vendor/uplot/uPlot.esm.js';
import { el, say, text } from './page.js';
import { count, dash, figure, fixed } from './format.js';
import { formatLogTick, logRange, logTicks, withoutNonPositive } from './scales.js';

const colour = name => getComputedStyle(document.documentElement).getPropertyValue(`--${name}`).trim();

// dashes are line patterns, which tell series apart without their colours.
export const dashes = [undefined, [8, 4], [2, 3], [10, 3, 2, 3], [4, 4], [14, 4]];

// styleOf returns one of the colours run-1 to run-10 and a line pattern for series i. They repeat only after 30 series.
export const styleOf = i => ({ colour: `run-${(i % 10) + 1}`, dash: dashes[i % dashes.length] });

// Chart makes a figure in a box. options: title; series, a list of {label, colour, width, dash, points, faint, band}; value, how one
// is written; whole, that places are whole numbers; x, how a place on the axis is written in the legend; tick, how it is on the axis; from, the least range shown;
// xLabel and yLabel, the axes' labels; canLog, that a logarithmic axis is offered; logX, that the horizontal one is logarithmic;
// last, what the legend calls the last values. A chart without values is hidden.
export class Chart {
  constructor(box, options) {
    this.options = { value: figure, x: v => `update ${count(v)}`, tick: v => count(v), xLabel: 'update', whole: true, last: 'newest', ...options };
    this.title = el('h3', {}, options.title);
    this.plotBox = el('div', { class: 'plot', tabindex: '0', role: 'img' });
    this.log = el('input', { type: 'checkbox', 'aria-label': `Log scale: ${options.title}` });
    this.log.addEventListener('change', () => this.draw());
    this.figure = el('figure', { class: 'chart' }, el('div', { class: 'bar' }, this.title, !!options.canLog && el('label', {}, this.log, ' log scale')), this.plotBox);
    box.append(this.figure);
    this.data = null;
    this.plotBox.addEventListener('keydown', e => this.walk(e));
    matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => this.draw());
    this.resizes = new ResizeObserver(() => this.plot?.setSize(this.size())); // draws, and so rests
    this.show();
  }

  size() {
    return { width: Math.max(this.plotBox.clientWidth, 120), height: 220 };
  }

  // set shows columns: places on the axis, then values of each series; null where there is none.
  set(data, series) {
    const others = !this.data || series && JSON.stringify(series) !== JSON.stringify(this.options.series);
    if (series) this.options.series = series;
    this.data = data.slice(1).some(column => column.some(v => v != null)) ? data : null;
    if (others || !this.plot || !this.data) this.draw();
    else this.keepZoom(() => this.plot.setData(this.plotted()));
    this.rest();
    this.describe();
  }

  plotted() {
    return this.log.checked ? withoutNonPositive(this.data) : this.data;
  }

  // keepZoom calls change, and then restores the range that the user has selected.
  keepZoom(change) {
    const { min, max } = this.plot?.scales.x ?? {};
    const isZoomed = min != null && (min > this.extent[0] || max < this.extent[1]);
    change();
    this.extent = [this.data?.[0][0], this.data?.[0].at(-1)]; // callers append to the columns in place
    // A batch applies the new scales at once, for the next call to compare.
    this.plot?.batch(() => isZoomed && this.plot.setScale('x', { min, max }));
  }

  draw() {
    this.keepZoom(() => this.createPlot());
    // A neighbour that appears after this chart may restore the width that was last observed.
    this.resizes.disconnect();
    this.resizes.observe(this.plotBox);
  }

  createPlot() {
    this.plot?.destroy();
    this.plot = null;
    this.show();
    if (!this.data) return;
    const o = this.options;
    const log = this.log.checked, font = '12px system-ui, "DejaVu Sans", sans-serif';
    const axis = { stroke: colour('soft'), grid: { stroke: colour('line'), width: 1 }, ticks: { show: false }, font, labelFont: font, labelSize: 18 };
    this.plot = new uPlot({
      ...this.size(),
      series: [
        { label: 'Shown', value: (_, v) => v == null ? '' : o.x(v) },
        ...o.series.map(s => ({
          label: s.label,
          stroke: colour(s.colour),
          width: s.width ?? 2,
          dash: s.dash,
          spanGaps: true,
          points: { show: u => s.points || u.data[0].length === 1, size: 6, fill: colour('card'), stroke: colour(s.colour), width: 2 },
          value: (_, v) => v == null ? dash : o.value(v),
        })),
      ],
      axes: [
        { ...axis, label: o.xLabel, values: (_, all) => all.map(o.tick), space: (_, axisIndex, low, high) => Math.max(60, 20 + 8 * o.tick(Math.ceil(high)).length), size: 26, ...(o.whole && { incrs: wholes }),
          ...(o.logX && { splits: (_, axisIndex, low, high) => logTicks(low, high).filter(Number.isInteger), filter: (_, all) => all }) },
        { ...axis, label: o.yLabel, size: (_, labels) => 14 + 7 * Math.max(4, ...(labels ?? []).map(l => l?.length ?? 0)), values: (_, all, axisIndex, space, step) => log ? all.map(formatLogTick) : ticks(all, step),
          ...(log && { splits: (_, axisIndex, low, high) => logTicks(low, high), filter: (_, all) => all }) },
      ],
      scales: { x: { time: false, distr: o.logX ? 3 : 1, range: (u, low, high) => u.data[0].length > 1 ? [low, high] : [u.data[0][0] - 1, u.data[0][0] + 1] },
        y: { distr: log ? 3 : 1, range: (u, low, high) => log ? logRange(low, high) : range(...includeBands(low, high, o.series), o.from) } },
      cursor: { y: false, drag: { x: true, y: false }, points: { size: 7 } },
      legend: { live: true },
      hooks: { drawAxes: [u => drawBands(u, o.series)], setCursor: [u => { if (u.cursor.idx == null) this.rest(); }], draw: [() => queueMicrotask(() => this.rest())] },
    }, this.plotted(), this.plotBox);
    this.rest();
    this.describe();
  }

  show() {
    this.figure.hidden = !this.data;
  }

  // rest puts each series' newest value into the legend while nobody points anywhere.
  rest() {
    if (!this.plot || !this.data || this.plot.cursor.idx != null && this.plot.cursor.left >= 0) return;
    const rows = this.plotBox.querySelectorAll('.u-legend .u-series .u-value');
    const last = this.newest();
    rows.forEach((row, i) => text(row, i === 0 ? this.options.last : last[i - 1] == null ? dash : this.options.value(last[i - 1])));
  }

  newest() {
    return this.data.slice(1).map(column => {
      for (let i = column.length - 1; i >= 0; i--) if (column[i] != null) return column[i];
      return null;
    });
  }

  describe() {
    if (!this.data) return;
    const last = this.newest();
    const words = this.options.series.map((s, i) => last[i] == null ? null : `${s.label} ${this.options.value(last[i])}`).filter(Boolean);
    const x = this.data[0];
    this.plotBox.setAttribute('aria-label', `${this.options.title}, ${this.options.x(x[0])} to ${this.options.x(x[x.length - 1])}. Latest: ${words.join(', ')}. Use the arrow keys to read the values.`);
  }

  walk(e) {
    if (!this.plot || !['ArrowLeft', 'ArrowRight', 'Home', 'End', 'Escape'].includes(e.key)) return;
    e.preventDefault();
    const x = this.data[0], end = x.length - 1;
    if (e.key === 'Escape') {
      this.plot.setCursor({ left: -10, top: -10 });
      this.rest();
      return;
    }
    const step = e.shiftKey ? Math.max(1, Math.round(x.length / 20)) : 1;
    const now = this.plot.cursor.left >= 0 && this.plot.cursor.idx != null ? this.plot.cursor.idx : end + 1;
    const to = { ArrowLeft: now - step, ArrowRight: now + step, Home: 0, End: end }[e.key];
    const i = Math.max(0, Math.min(end, to));
    this.plot.setCursor({ left: this.plot.valToPos(x[i], 'x'), top: 10 });
    const words = this.options.series.map((s, k) => this.data[k + 1][i] == null ? null : `${s.label} ${this.options.value(this.data[k + 1][i])}`).filter(Boolean);
    say(`${this.options.x(x[i])}: ${words.join(', ')}`);
  }
}

// drawBands shades the band of each visible series, a list of {x, low, high}.
function drawBands(u, series) {
  const { ctx, bbox } = u;
  ctx.save();
  ctx.beginPath();
  ctx.rect(bbox.left, bbox.top, bbox.width, bbox.height);
  ctx.clip();
  ctx.globalAlpha = 0.18;
  series.forEach((s, i) => {
    if (!s.band || !u.series[i + 1].show) return;
    const band = s.band.length === 1 ? [-0.05, 0.05].map(offset => ({ ...s.band[0], x: s.band[0].x + offset })) : s.band;
    const outline = [...band.map(p => [p.x, p.high]), ...band.map(p => [p.x, p.low]).reverse()];
    ctx.beginPath();
    for (const [x, y] of outline) ctx.lineTo(u.valToPos(x, 'x', true), u.valToPos(y, 'y', true));
    ctx.fillStyle = colour(s.colour);
    ctx.fill();
  });
  ctx.restore();
}

// includeBands widens a range of values to the bands of the series.
function includeBands(low, high, series) {
  return series.flatMap(s => s.band ?? []).reduce(([a, b], p) => [Math.min(a, p.low), Math.max(b, p.high)], [low, high]);
}

// wholes are the distances between ticks where places are whole numbers.
const wholes = [0, 1, 2, 3, 4, 5, 6, 7, 8].flatMap(p => [1, 2, 5].map(n => n * 10 ** p));

// ticks writes the values of an axis with as many digits as tell them apart.
function ticks(all, step) {
  let digits = 0;
  while (digits < 8 && Math.abs(step * 10 ** digits - Math.round(step * 10 ** digits)) > 1e-6) digits++;
  return all.map(v => v == null ? null : Math.abs(v) >= 1000 && digits === 0 ? count(v) : fixed(v, digits));
}

// range leaves a little room; from widens it to what must be seen.
function range(low, high, from) {
  if (low == null) return [0, 1];
  if (from) [low, high] = [Math.min(low, from[0]), Math.max(high, from[1])];
  const room = (high - low || Math.abs(high) || 1) * 0.06;
  return [from && low === from[0] ? low : low - room, high + room];
}

// join lays tables of [places, values...] over each other on one axis.
export const join = tables => uPlot.join(tables.filter(t => t[0].length > 0));
