// Any logged curve of the compared runs, along epochs, updates or time.

import { Chart, join } from './chart.js';
import { count, fixed, span } from './format.js';
import { $, el, put } from './page.js';
import { smooth, watchSmoothing } from './scales.js';

const percentAxis = { yLabel: '%', value: v => fixed(v, 1) };
const lossAxis = { yLabel: 'loss', canLog: true };
const speedAxis = { yLabel: 'images/s', from: [0, 0] };
const timeAxis = { yLabel: 'seconds', from: [0, 0] };

// A curve has the options of its chart, and a function that returns a snapshot's points as {update, epoch, value}.
const fromRecords = (list, read) => s => s[list].map(record => ({ update: record.update, epoch: record.epoch, value: read(record) }));
const ofValidation = (id, title, options, read) => ({ id, title, options, listPoints: fromRecords('validations', read) });
const ofEpoch = (id, title, options, read) => ({ id, title, options, listPoints: fromRecords('epoch_list', read) });

const fixedCurves = [
  ofValidation('val_top1', 'Validation accuracy', percentAxis, v => v.top1),
  ofValidation('robust_top1', 'Held-out robust accuracy, at the eps of training', percentAxis, v => v.robust?.top1),
  ofValidation('val_loss', 'Validation loss', lossAxis, v => v.loss),
  ofEpoch('train_loss', 'Training loss', lossAxis, e => e.loss),
  ofEpoch('train_speed', 'Images per second, epoch mean', speedAxis, e => e.images_per_second),
  ofEpoch('train_top1', 'Training accuracy', percentAxis, e => e.top1),
  ofEpoch('train_top5', 'Training top-5', percentAxis, e => e.top5),
  ofEpoch('train_seconds', 'Duration of an epoch', timeAxis, e => e.seconds),
  ofValidation('val_top5', 'Validation top-5', percentAxis, v => v.top5),
  ofValidation('val_balanced_accuracy', 'Validation balanced accuracy', percentAxis, v => v.balanced_accuracy),
  ofValidation('val_macro_f1', 'Validation macro F1', percentAxis, v => v.macro_f1),
  ofValidation('val_speed', 'Validation images per second', speedAxis, v => v.images_per_second),
  ofValidation('robust_clean_top1', 'Held-out clean accuracy', percentAxis, v => v.robust?.clean_top1),
  ofValidation('robust_top5', 'Held-out robust top-5', percentAxis, v => v.robust?.top5),
  ofValidation('robust_loss', 'Held-out robust loss', lossAxis, v => v.robust?.loss),
];
const defaultIDs = fixedCurves.slice(0, 5).map(curve => curve.id);

// ofSteps returns the curve of one of a snapshot's charts.
function ofSteps({ name, title, axis, share, measured }) {
  const listPoints = ({ steps }) => {
    const column = steps[name] ?? [];
    if (measured && !column.some(v => v > 0)) return [];
    return column.map((v, i) => ({ update: steps.update[i], value: share && v != null ? 100 * v : v }));
  };
  return { id: name, title: `${title}, by step`, options: { yLabel: axis, canLog: true }, listPoints };
}

const accuracyBySteps = [{ name: 'top1', title: 'Training accuracy', axis: '%' }, { name: 'top5', title: 'Training top-5', axis: '%' }];

// findEpoch interpolates between the ends of epochs, whose lengths differ if the batch size has changed.
function findEpoch(s, update) {
  const next = s.epoch_list.find(e => e.update >= update);
  const start = s.epoch_list.findLast(e => e.update < update) ?? { epoch: 0, update: 0 };
  const perEpoch = next ? (next.update - start.update) / (next.epoch - start.epoch) : s.step?.steps;
  return perEpoch > 0 ? start.epoch + (update - start.update) / perEpoch : null;
}

function findMinutes(s, update) {
  const time = s.steps.time.at(s.steps.update.findIndex(u => u >= update)); // the last if there is none
  return time == null ? null : (time - new Date(s.began)) / 60000;
}

const axes = {
  epoch: { place: (s, p) => p.epoch ?? findEpoch(s, p.update), xLabel: 'epoch', whole: true, tick: count, x: v => `epoch ${Number(fixed(v, 2))}` },
  update: { place: (_, p) => p.update, xLabel: 'update', whole: true, tick: count, x: v => `update ${count(v)}` },
  time: { place: (s, p) => findMinutes(s, p.update), xLabel: 'minutes since the start', whole: false, tick: v => String(Number(v.toPrecision(6))), x: v => `after ${span(60 * v)}` },
};

const query = new URLSearchParams(location.search);
const chosen = new Set(query.get('curves')?.split(',') ?? defaultIDs);
const charts = new Map(); // by the ID of a curve
const smoothing = watchSmoothing(() => showCurves(runs));
let runs = [];

// showCurves takes the runs of compare.js, and offers the curves that any of them has logged.
export function showCurves(compared) {
  runs = compared;
  const stepCharts = new Map([...runs.flatMap(run => run.snapshot.charts), ...accuracyBySteps].map(chart => [chart.name, chart]));
  const isLogged = curve => runs.some(run => curve.listPoints(run.snapshot).some(p => p.value != null));
  const curves = [...fixedCurves, ...[...stepCharts.values()].map(ofSteps)].filter(isLogged);

  put($('curve-boxes'), curves.map(curve => el('label', {}, el('input', { type: 'checkbox', value: curve.id }), ` ${curve.title}`)));
  for (const box of $('curve-boxes').querySelectorAll('input')) box.checked = chosen.has(box.value);
  for (const [id, chart] of charts) if (!chosen.has(id)) chart.set([[]]);
  for (const curve of curves.filter(c => chosen.has(c.id))) drawCurve(curve);
}

function drawCurve(curve) {
  if (!charts.has(curve.id)) charts.set(curve.id, new Chart($('charts'), { title: curve.title, series: [], ...curve.options }));
  const chart = charts.get(curve.id);
  const { place, ...axis } = axes[document.querySelector('input[name=axis]:checked').value];
  Object.assign(chart.options, axis);

  const tables = [];
  const series = [];
  for (const { snapshot, number, label, colour, dash } of runs) {
    const points = curve.listPoints(snapshot).map(p => [place(snapshot, p), p.value]).filter(p => p.every(v => v != null));
    if (points.length === 0) continue;
    points.sort((a, b) => a[0] - b[0]);
    const x = points.map(p => p[0]);
    tables.push([x, smooth(x, points.map(p => p[1]), smoothing())]);
    series.push({ label: `${number}. ${label}`, colour, dash, points: points.length < 20 });
  }
  chart.set(tables.length > 0 ? join(tables) : [[]], series);
}

$('curve-boxes').addEventListener('change', ({ target: box }) => {
  if (box.checked) chosen.add(box.value);
  else chosen.delete(box.value);
  query.set('curves', [...chosen].join(','));
  history.replaceState(null, '', `?${query}`);
  showCurves(runs);
});
$('axis').addEventListener('change', () => {
  for (const chart of charts.values()) chart.set([[]]); // another axis needs a new plot
  showCurves(runs);
});
