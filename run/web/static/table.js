// The table of `mp runs table`, and each group's curves with a band over its seeds.

import { Chart, dashes, join } from './chart.js';
import { count, fixed } from './format.js';
import { $, ask, el, follow, foot, notes, put, root } from './page.js';

const refreshMilliseconds = 5000; // no event announces the result of an attack
const query = new URLSearchParams(location.search);

const newChart = (title, options) => new Chart($('charts'), { title, series: [], xLabel: 'epoch', x: v => `epoch ${count(v)}`, ...options });
const accuracy = { yLabel: 'top-1, %', value: v => fixed(v, 1) };
const charts = {
  val_top1: newChart('Validation accuracy', accuracy),
  robust_top1: newChart('Robust accuracy on held-out images, at the eps of training', accuracy),
  val_loss: newChart('Validation loss', { yLabel: 'loss' }),
  train_loss: newChart('Training loss', { yLabel: 'loss' }),
};

let groups = [];
let chosen; // labels of the groups that the user has checked; undefined: the first ones

function showTable({ rows: [head, ...body], numeric, notes: lines }) {
  put($('head'), el('tr', {}, head.map((title, i) => el('th', { scope: 'col', class: numeric[i] && 'num' }, title))));
  put($('results'), body.map(row => el('tr', {}, row.map((cell, i) => el('td', { class: numeric[i] ? 'num' : cell.length > 24 && 'wrap' }, cell)))));
  put($('table-notes'), lines.map(line => el('p', {}, line)));
}

function showSuperseded(runs) {
  $('superseded').hidden = runs.length === 0;
  put($('superseded-rows'), runs.map(r => el('tr', {}, el('th', { scope: 'row' }, r.run), el('td', { class: 'wrap' }, r.reason))));
}

function showCurves() {
  const shown = groups.filter(g => chosen?.includes(g.label) ?? true).slice(0, dashes.length);
  $('groups').querySelectorAll('input').forEach((box, i) => {
    box.checked = shown.includes(groups[i]);
    box.disabled = !box.checked && shown.length === dashes.length;
  });
  for (const [metric, chart] of Object.entries(charts)) {
    const measured = shown.filter(g => g.metrics[metric]);
    const tables = measured.map(g => [g.metrics[metric].map(p => p.epoch), g.metrics[metric].map(p => p.mean)]);
    chart.set(tables.length > 0 ? join(tables) : [[]], measured.map(g => ({
      label: `${groups.indexOf(g) + 1}. ${g.name}`, colour: `run-${shown.indexOf(g) + 1}`, dash: dashes[shown.indexOf(g)], points: g.metrics[metric].length === 1,
      band: g.metrics[metric].filter(p => p.std != null).map(p => ({ x: p.epoch, low: p.mean - p.std, high: p.mean + p.std })),
    })));
  }
}

async function refresh() {
  try {
    const { layout, curves, superseded = [] } = await ask(`${root}api/table?${query}`);
    notes([]);
    showTable(layout);
    showSuperseded(superseded);
    if (JSON.stringify(curves) !== JSON.stringify(groups)) {
      groups = curves;
      $('curves').hidden = groups.length === 0;
      put($('groups'), groups.map((g, i) => el('label', {}, el('input', { type: 'checkbox', value: g.label }), ` ${i + 1}. ${g.name}: ${g.label} (n = ${g.count})`)));
      showCurves();
    }
  } catch (error) {
    if (error.status) notes([{ kind: 'bad', text: error.message }]); // the header shows a lost connection
  }
  setTimeout(refresh, refreshMilliseconds);
}

$('groups').addEventListener('change', () => {
  chosen = [...$('groups').querySelectorAll(':checked')].map(box => box.value);
  showCurves();
});
$('selector').value = query.getAll('run').join(' ');
$('selector').addEventListener('change', () => {
  query.delete('run');
  for (const selector of $('selector').value.split(' ').filter(Boolean)) query.append('run', selector);
  location.search = query;
});
for (const box of $('columns').querySelectorAll('input')) {
  box.checked = query.get('columns')?.includes(box.value) ?? false;
}
$('columns').addEventListener('change', () => {
  query.set('columns', [...$('columns').querySelectorAll(':checked')].map(box => box.value).join(','));
  location.search = query;
});
put($('downloads'), Object.entries({ Text: 'txt', CSV: 'csv', Markdown: 'md', LaTeX: 'tex', JSON: 'json' }).map(([format, extension]) =>
  el('a', { href: `${root}api/table?format=${format.toLowerCase()}&${query}`, download: `table.${extension}` }, format)));

await refresh();
follow(() => `${root}api/stream`, { runs: listing => foot(listing.version, listing.folder) });
