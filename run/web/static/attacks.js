// The Attacks tab: the stored worst cases, accuracy against eps and steps, and examples.

import { createExample } from './attacked.js';
import { Chart, join, styleOf } from './chart.js';
import { fixed, interval, percent } from './format.js';
import { $, ask, el, put, text } from './page.js';
import { createWarnings } from './warnings.js';

let shown; // the last response, as JSON
let chosenExamples; // the entry that the user has selected

// showAttacks reads the results of the run at address, and draws them if they have changed.
export async function showAttacks(address) {
  const view = await ask(`${address}/attacks`).catch(error => ({ worst_cases: [], charts: [], notes: [], error: error.message }));
  if (JSON.stringify(view) === shown) return;
  shown = JSON.stringify(view);

  const isAttacked = view.worst_cases.length + view.charts.length > 0;
  $('attacks-none').hidden = isAttacked || 'error' in view;
  $('worst-cases-note').hidden = view.worst_cases.length === 0;
  $('attack-curves').hidden = !isAttacked;
  put($('attacks-notes'), view.error && el('p', { class: 'note bad' }, `The attacks cannot be read: ${view.error}.`),
    view.notes.map(note => el('p', { class: 'note warn' }, `Note: ${note}.`)));
  put($('worst-cases'), view.worst_cases.map(createWorstCase));
  showCharts(view.charts);
  showExampleChoice(address, view.worst_cases);
}

function createWorstCase(worst) {
  const figure = (name, value, range) => el('div', {},
    el('dt', {}, name), el('dd', {}, percent(value, 1), el('small', {}, `95 % interval ${interval(range)}`)));
  const attacks = (worst.attacks ?? []).map(attack => el('li', {},
    el('span', {}, attack.name),
    el('span', {}, percent(attack.top1, 1), attack.attacked_top1 != null && ` robust, ${percent(attack.attacked_top1, 1)} attacked`)));
  return el('article', { class: `answer worst-case ${worst.warnings ? 'warn' : ''}` },
    el('h3', {}, worst.threat, el('span', { class: 'conditions' }, ` on ${worst.conditions}`)),
    el('dl', {}, figure('Robust', worst.top1, worst.interval), figure('Clean', worst.clean_top1, worst.clean_interval)),
    createWarnings(worst.warnings),
    attacks.length > 0 && el('ul', {}, attacks));
}

function showCharts(charts) {
  $('attack-charts').replaceChildren();
  for (const { axis, label, conditions, curves, warnings } of charts) {
    const isBySteps = axis === 'steps';
    const format = v => String(Number(v.toPrecision(4)));
    const chart = new Chart($('attack-charts'), {
      title: `Accuracy against ${axis}`, xLabel: label, yLabel: 'top-1, %', series: [], from: [0, 0], last: 'last point',
      whole: isBySteps, logX: isBySteps && curves.every(c => c.points[0].x > 0),
      tick: format, x: v => `${label}: ${format(v)}`, value: v => fixed(v, 1),
    });
    chart.figure.append(el('p', { class: 'soft small' }, `${conditions}. Bands are 95 % intervals.`), ...createWarnings(warnings));
    chart.set(join(curves.map(c => [c.points.map(p => p.x), c.points.map(p => p.top1)])),
      curves.map((c, i) => ({ label: c.name, ...styleOf(i), points: true, band: c.points })));
  }
  for (const axis of ['eps', 'steps']) $(`no-${axis}-chart`).hidden = charts.some(c => c.axis === axis);
}

function showExampleChoice(address, worstCases) {
  const choices = worstCases.flatMap(worst => (worst.attacks ?? []).filter(a => a.picture).map(attack => ({ worst, attack })));
  const select = $('example-attack');
  $('examples').hidden = choices.length === 0;
  if (choices.length === 0) return;

  select.replaceChildren(...choices.map(({ worst, attack }) => el('option', {}, `${attack.name}, ${worst.threat}, on ${worst.conditions}`)));
  const isStronger = (a, b) => a.worst === b.worst && a.attack.top1 < b.attack.top1; // the first worst case is the headline
  const kept = [...select.options].findIndex(option => option.value === chosenExamples);
  select.selectedIndex = kept >= 0 ? kept : choices.reduce((best, c, i) => (isStronger(c, choices[best]) ? i : best), 0);
  select.onchange = () => {
    chosenExamples = select.value;
    showExamples(address, choices[select.selectedIndex]);
  };
  showExamples(address, choices[select.selectedIndex]);
}

function showExamples(address, { worst, attack }) {
  const source = `${address}/${attack.picture}`;
  text($('examples-note'), `Correctly classified images, with the predictions before and after the attack. From ${worst.conditions}.`);
  put($('examples-warnings'), createWarnings(attack.warnings));
  put($('example-sheet'), !attack.examples && el('a', { href: source }, el('img', { src: source, alt: `Images before and after ${attack.name}` })));
  $('example-images').replaceChildren();
  if (!attack.examples) return;

  const strip = el('img', { src: source });
  strip.addEventListener('error', () => put($('examples-warnings'), createWarnings(['the picture cannot be read; repeat the attack'])));
  const cropTile = (index, label) => {
    const canvas = el('canvas', { role: 'img', 'aria-label': label });
    strip.addEventListener('load', () => {
      canvas.width = strip.naturalWidth;
      canvas.height = strip.naturalWidth;
      canvas.getContext('2d').drawImage(strip, 0, -index * strip.naturalWidth);
    });
    return canvas;
  };
  $('example-images').append(...attack.examples.map((example, i) =>
    createExample(example, [0, 1, 2].map(k => title => cropTile(3 * i + k, `${example.image}, ${title}`)))));
}
