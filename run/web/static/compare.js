// Several runs over each other: results, clean against robust accuracy, curves, and the options in which they differ.

import { styleOf } from './chart.js';
import { showCurves } from './comparecurves.js';
import { hasTop5 } from './epochcharts.js';
import { patch } from './patch.js';
import { lastElement, modelName } from './runlist.js';
import { describeParent, robustCell, watchSummaries } from './summaries.js';
import { showTradeoff } from './tradeoff.js';
import { $, ask, el, follow, foot, link, notes, pill, put, root, svg } from './page.js';
import { count, dash, figure, percent, span } from './format.js';

const names = [...new Set(new URLSearchParams(location.search).getAll('run'))];
const all = new Map(); // snapshots by name
let comparison;

function draw() {
  const runs = names.filter(name => all.has(name)).map((name, i) => {
    const summary = comparison?.runs[name];
    return { snapshot: all.get(name), summary, number: i + 1, label: summary?.label ?? name, ...styleOf(i) };
  });
  const shown = runs.map(run => run.snapshot);
  const differs = read => new Set(shown.map(read).filter(Boolean)).size > 1;
  $('datasets-differ').hidden = ![s => s.dataset, s => s.best?.images, s => s.val_sha256].some(differs);

  const hasCluster = shown.some(s => !s.local);
  for (const heading of document.querySelectorAll('.of-cluster')) heading.hidden = !hasCluster;
  patch($('results'), runs.map(run => result(run, hasCluster)));
  showTradeoff(runs);
  showCurves(runs);
  differences(runs);
}

function swatch(run) {
  return svg('svg', { class: 'swatch', width: 28, height: 8, 'aria-hidden': 'true' },
    svg('line', { x1: 0, x2: 28, y1: 4, y2: 4, stroke: `var(--${run.colour})`, 'stroke-width': 3, 'stroke-dasharray': run.dash?.join(' ') }));
}

function result(run, hasCluster) {
  const s = run.snapshot;
  const mean = s.epoch_list.reduce((a, e) => ({ images: a.images + e.images_per_second * e.seconds, seconds: a.seconds + e.seconds }), { images: 0, seconds: 0 });
  return el('tr', {},
    el('th', { scope: 'row' }, swatch(run), `${run.number}. `, el('a', { href: `${root}runs/${encodeURIComponent(s.name)}`, title: s.name }, run.label)),
    el('td', { class: 'num' }, s.best && !s.unsupervised ? percent(s.best.top1) : dash),
    robustCell(run.summary),
    el('td', { class: 'num' }, s.best && hasTop5(s) ? percent(s.best.top5) : dash),
    el('td', { class: 'num' }, s.best ? count(s.best.epoch) : dash),
    el('td', { class: 'num' }, s.epochs ? `${s.epoch_list.at(-1)?.epoch ?? 0}/${s.epochs}` : dash),
    el('td', { class: 'name', title: s.dataset }, s.dataset ? lastElement(s.dataset) : dash),
    el('td', { class: 'name', title: s.model }, s.model ? modelName(s.model) : dash),
    el('td', {}, pill(s.state)),
    el('td', { class: 'num' }, mean.seconds > 0 ? figure(mean.images / mean.seconds) : dash),
    el('td', { class: 'num' }, s.began && s.newest ? span((new Date(s.newest) - new Date(s.began)) / 1000) : dash),
    hasCluster && el('td', { class: 'num' }, s.goodput?.step_seconds > 0 ? percent(100 * s.goodput.share, 1) : dash),
    hasCluster && el('td', { class: 'num' }, count(s.faults)));
}

// The table over seeds averages over these settings, but they affect the speed.
const machineSettings = ['device', 'threads', 'shards', 'print-freq', 'checkpoint-every', 'checkpoint-interval', 'keep-checkpoints', 'pictures', 'histograms'];

const maxNarrowValue = 80; // characters; a longer value widens its column instead of making its row tall

function differences(runs) {
  if (!comparison) return;
  const shown = runs.map(run => run.snapshot);
  const options = (comparison.differences ?? []).map(d => ({ ...d, cells: shown.map(s => d.values[s.name]) }));
  const labelParent = p => describeParent({ ...p, run: comparison.runs[p.run]?.label ?? p.run });
  const parents = { name: 'parent', cells: shown.map(s => s.parents.filter(p => !p.path.includes('.')).map(labelParent).join('; ')) };
  const settings = machineSettings.filter(name => !options.some(d => d.name === name))
    .map(name => ({ name, implied: true, cells: shown.map(s => s.config.find(c => c.name === name)?.value) }));
  const rows = [...options, parents, ...settings].filter(d => new Set(d.cells).size > 1);
  const chosen = rows.filter(d => !d.implied);

  const createCell = value => el('td', { class: value?.length > maxNarrowValue ? 'long' : '' }, value || dash);
  const row = d => el('tr', {}, el('th', { scope: 'row' }, d.name), d.cells.map(createCell));
  for (const head of ['difference-head', 'implied-head']) {
    put($(head), el('tr', {}, el('th', { scope: 'col' }, 'Option'), runs.map(run => el('th', { scope: 'col' }, swatch(run), `${run.number}. ${run.label}`))));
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
