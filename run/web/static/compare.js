// Several runs over each other: results, curves along one axis, and the options in which they differ.

import { Chart, dashes, join } from './chart.js';
import { hasTop5 } from './epochcharts.js';
import { lastElement, modelName } from './runlist.js';
import { smooth, watchSmoothing } from './scales.js';
import { describeParent, robustCell, watchSummaries } from './summaries.js';
import { $, ask, el, follow, foot, link, notes, pill, put, root, svg } from './page.js';
import { count, dash, figure, percent, span } from './format.js';

const names = new URLSearchParams(location.search).getAll('run').slice(0, 6);
const all = new Map(); // snapshots by name
let comparison;

const charts = {
  accuracy: new Chart($('charts'), { title: 'Validation accuracy', yLabel: 'top-1, %', series: [], value: v => v.toFixed(1) }),
  validation: new Chart($('charts'), { title: 'Validation loss', yLabel: 'loss', series: [], canLog: true }),
  loss: new Chart($('charts'), { title: 'Training loss', yLabel: 'loss', series: [], canLog: true }),
  rate: new Chart($('charts'), { title: 'Images per second, epoch mean', yLabel: 'images/s', series: [], from: [0, 0] }),
};
const smoothing = watchSmoothing(draw);

const axis = () => document.querySelector('input[name=axis]:checked').value;

// place is where an epoch's or a validation's figures stand on the chosen axis.
function place(s, e) {
  switch (axis()) {
    case 'update': return e.update;
    case 'epoch': return e.epoch;
  }
  const i = s.steps.update.findIndex(u => u >= e.update);
  const t = s.steps.time[i < 0 ? s.steps.time.length - 1 : i];
  return t == null ? null : (t - new Date(s.began)) / 60000;
}

function table(s, list, value) {
  const points = list.map(e => [place(s, e), value(e)]).filter(p => p[0] != null).sort((a, b) => a[0] - b[0]);
  const x = points.map(p => p[0]);
  return [x, smooth(x, points.map(p => p[1]), smoothing())];
}

function draw() {
  const shown = names.map(n => all.get(n)).filter(Boolean);
  const words = { epoch: v => `epoch ${count(v)}`, update: v => `update ${count(v)}`, time: v => `after ${span(60 * v)}` }[axis()];
  const tick = { epoch: count, update: count, time: v => `${figure(v)} min` }[axis()];
  for (const [chart, list, value] of [
    [charts.accuracy, 'validations', e => e.top1], [charts.validation, 'validations', e => e.loss], [charts.loss, 'epoch_list', e => e.loss], [charts.rate, 'epoch_list', e => e.images_per_second],
  ]) {
    const tables = [], series = [];
    shown.forEach(s => {
      const t = table(s, s[list], value);
      if (t[0].length === 0) return;
      tables.push(t);
      const i = names.indexOf(s.name);
      series.push({ label: s.name, colour: `run-${i + 1}`, dash: dashes[i], points: t[0].length < 60 });
    });
    chart.options.x = words;
    chart.options.tick = tick;
    chart.options.xLabel = axis() === 'time' ? 'time since the start' : axis();
    chart.options.whole = axis() !== 'time';
    chart.set(tables.length > 0 ? join(tables) : [[]], series);
  }
  $('datasets-differ').hidden = new Set(shown.map(s => s.dataset)).size < 2 && new Set(shown.filter(s => s.best).map(s => s.best.images)).size < 2;
  put($('results'), shown.map(result));
  differences(shown);
}

function swatch(i) {
  return svg('svg', { class: 'swatch', width: 28, height: 8, 'aria-hidden': 'true' },
    svg('line', { x1: 0, x2: 28, y1: 4, y2: 4, stroke: `var(--run-${i + 1})`, 'stroke-width': 3, 'stroke-dasharray': dashes[i]?.join(' ') }));
}

function result(s) {
  const mean = s.epoch_list.reduce((a, e) => ({ images: a.images + e.images_per_second * e.seconds, seconds: a.seconds + e.seconds }), { images: 0, seconds: 0 });
  return el('tr', {},
    el('th', { scope: 'row' }, swatch(names.indexOf(s.name)), el('a', { href: `${root}runs/${encodeURIComponent(s.name)}` }, s.name)),
    el('td', { class: 'num' }, s.best ? percent(s.best.top1) : dash),
    robustCell(comparison?.runs[s.name]),
    el('td', { class: 'num' }, s.best && hasTop5(s) ? percent(s.best.top5) : dash),
    el('td', { class: 'num' }, s.best ? count(s.best.epoch) : dash),
    el('td', { class: 'num' }, s.epochs ? `${s.epoch_list.length}/${s.epochs}` : dash),
    el('td', { class: 'name', title: s.dataset }, s.dataset ? lastElement(s.dataset) : dash),
    el('td', { class: 'name', title: s.model }, s.model ? modelName(s.model) : dash),
    el('td', {}, pill(s.state)),
    el('td', { class: 'num' }, mean.seconds > 0 ? figure(mean.images / mean.seconds) : dash),
    el('td', { class: 'num' }, s.began && s.newest ? span((new Date(s.newest) - new Date(s.began)) / 1000) : dash),
    el('td', { class: 'num' }, s.goodput?.step_seconds > 0 ? percent(100 * s.goodput.share, 1) : dash),
    el('td', { class: 'num' }, count(s.faults)));
}

// The table over seeds averages over these settings, but they affect the speed.
const machineSettings = ['device', 'threads', 'shards', 'print-freq', 'checkpoint-every', 'checkpoint-interval', 'keep-checkpoints', 'pictures', 'histograms'];

function differences(shown) {
  if (!comparison) return;
  const options = (comparison.differences ?? []).map(d => ({ ...d, cells: shown.map(s => d.values[s.name]) }));
  const parents = { name: 'parent', cells: shown.map(s => s.parents.filter(p => !p.path.includes('.')).map(describeParent).join('; ')) };
  const settings = machineSettings.filter(name => !options.some(d => d.name === name))
    .map(name => ({ name, implied: true, cells: shown.map(s => s.config.find(c => c.name === name)?.value) }));
  const rows = [...options, parents, ...settings].filter(d => new Set(d.cells).size > 1);
  const chosen = rows.filter(d => !d.implied);

  const row = d => el('tr', {}, el('th', { scope: 'row' }, d.name), d.cells.map(cell => el('td', {}, cell || dash)));
  for (const head of ['difference-head', 'implied-head']) {
    put($(head), el('tr', {}, el('th', { scope: 'col' }, 'Option'), shown.map(s => el('th', { scope: 'col' }, swatch(names.indexOf(s.name)), s.name))));
  }
  put($('differences'), chosen.length > 0
    ? chosen.map(row)
    : el('tr', {}, el('td', { colspan: shown.length + 1 }, shown.length > 1 ? 'All training options are identical.' : dash)));
  put($('implied-rows'), rows.filter(d => d.implied).map(row));
  $('implied').hidden = chosen.length === rows.length;
}

async function load(name) {
  try {
    all.set(name, await ask(`${root}api/runs/${encodeURIComponent(name)}`));
    troubles.delete(name);
  } catch (error) {
    troubles.set(name, { kind: 'bad', text: error.message });
  }
  notes([...troubles.values()]);
}
const troubles = new Map();

$('axis').addEventListener('change', () => {
  Object.values(charts).forEach(c => { c.data = null; }); // another axis: drawn anew
  draw();
});
if (names.length < 2) {
  notes([{ kind: 'warn', text: 'Select two or more runs in the list of all runs.' }]);
  link('', 'no runs selected');
} else {
  await Promise.all(names.map(load));
  await watchSummaries('differences', [...all.keys()], response => {
    comparison = response;
    draw();
  });
  draw();
  // The list tells which run has new figures; only those are read again.
  const seen = new Map(names.map(n => [n, all.get(n)?.validation?.update]));
  follow(() => `${root}api/stream`, {
    runs: async listing => {
      foot(listing.version, listing.folder);
      const changed = listing.runs.filter(r => names.includes(r.name) && (r.validation?.update !== seen.get(r.name) || r.state !== all.get(r.name)?.state));
      for (const r of changed) {
        await load(r.name);
        seen.set(r.name, r.validation?.update);
      }
      if (changed.length > 0) draw();
    },
  });
}
