// Clean against robust accuracy of the compared runs, under one threat model at a time.

import { fixed, interval, percent } from './format.js';
import { $, el, put, text } from './page.js';
import { drawScatter } from './scatter.js';
import { createWarnings } from './warnings.js';

let runs = [];
let chosen; // the conditions that the user has selected

// listAccuracies returns a run's robust accuracies: those of mp attack, then that of its training. Those with equal
// conditions share a plot, although their methods may differ.
function listAccuracies({ snapshot: { best }, summary }) {
  const all = (summary?.robust ?? []).map((r, i) => ({
    ...r,
    isHeadline: i === 0,
    conditions: `${r.threat}; images: ${r.images}; ${r.weights.replace(' (EMA)', '')} weights`,
    method: [r.attacks, r.evaluation].filter(Boolean).join('; '),
  }));
  const heldOut = best?.robust;
  if (heldOut?.clean_top1 != null) {
    const threat = [heldOut.norm, heldOut.eps].filter(Boolean).join(' ');
    const conditions = [threat, `${heldOut.images} held-out training images, during training`].filter(Boolean).join('; ');
    all.push({ top1: heldOut.top1, clean_top1: heldOut.clean_top1, warnings: best.warnings, conditions, method: heldOut.attack ?? 'PGD-10' });
  }
  return all;
}

const isMeasured = (run, conditions) => run.accuracies.some(a => a.conditions === conditions);

// showTradeoff takes the runs of compare.js. It starts with the conditions of most headlines.
export function showTradeoff(compared) {
  runs = compared.map(run => ({ ...run, accuracies: listAccuracies(run) }));
  const count = conditions => runs.filter(run => isMeasured(run, conditions)).length;
  const countHeadlines = conditions => runs.filter(run => run.accuracies.some(a => a.isHeadline && a.conditions === conditions)).length;
  const choices = [...new Set(runs.flatMap(run => run.accuracies.map(a => a.conditions)))]
    .sort((a, b) => countHeadlines(b) - countHeadlines(a) || count(b) - count(a));

  put($('tradeoff-conditions'), choices.map(c => el('option', { value: c }, `${c} (${count(c)} of ${runs.length} runs)`)));
  $('tradeoff-conditions').value = choices.includes(chosen) ? chosen : choices[0];
  for (const id of ['tradeoff-conditions', 'tradeoff']) $(id).hidden = choices.length === 0;
  draw();
}

function draw() {
  const conditions = $('tradeoff-conditions').value;
  const points = runs.flatMap(run => run.accuracies.filter(a => a.conditions === conditions).map(a => (
    { ...run, ...a, title: `${run.label}: ${percent(a.clean_top1, 1)} clean, ${percent(a.top1, 1)} robust` })));
  if (points.length === 0) {
    text($('tradeoff-note'), 'No finished run has been attacked. Run mp attack with the same options on each.');
    return;
  }

  const missing = runs.filter(run => !isMeasured(run, conditions)).map(run => run.label);
  const countMethod = ({ method }) => points.filter(p => p.method === method).length;
  const usual = points.toSorted((a, b) => countMethod(b) - countMethod(a))[0].method;
  text($('tradeoff-note'), [
    `${conditions}; ${usual}.`,
    points[0].interval && 'Bars are 95 % intervals.',
    points.some(p => p.warnings) && 'Hollow points have warnings.',
    missing.length > 0 && `No result under these conditions: ${missing.join(', ')}.`,
  ].filter(Boolean).join(' '));
  put($('tradeoff-plot'), drawScatter(points, $('tradeoff-plot').clientWidth));
  put($('tradeoff-rows'), points.toSorted((a, b) => b.top1 - a.top1).flatMap(point => createRows(point, usual)));
}

function createRows(point, usualMethod) {
  const warnings = [...(point.method === usualMethod ? [] : [`attacked differently: ${point.method}`]), ...(point.warnings ?? [])];
  const figures = [fixed(point.clean_top1, 1), fixed(point.top1, 1), point.interval && interval(point.interval)];
  return [
    el('tr', {}, el('th', { scope: 'row' }, `${point.number}. ${point.label}`), figures.map(figure => el('td', { class: 'num' }, figure))),
    warnings.length > 0 && el('tr', { class: 'warnings' }, el('td', { colspan: 4 }, createWarnings(warnings))),
  ];
}

$('tradeoff-conditions').addEventListener('change', () => {
  chosen = $('tradeoff-conditions').value;
  draw();
});
addEventListener('resize', () => runs.length > 0 && draw());
