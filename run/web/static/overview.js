// The list of runs: what goes on now, then all of them, to look at one or to compare several.

import { $, ask, el, follow, foot, meter, notes, pill, root, say, stateWords, svg, text } from './page.js';
import { count, dash, figure, moment, percent, span, times } from './format.js';
import { patch } from './patch.js';
import { lastElement, latestTraining, modelName, selectRuns } from './runlist.js';
import { listOptions, robustCell, watchSummaries } from './summaries.js';

const selected = new Set();
let runs = [];
let summaries = {};

const active = r => ['running', 'draining', 'paused', 'queued'].includes(r.state);
const share = r => r.updates > 0 ? r.update / r.updates : 0;
const took = r => r.began && r.newest ? (new Date(active(r) && r.state === 'running' ? Date.now() : r.newest) - new Date(r.began)) / 1000 : null;
const address = r => `${root}runs/${encodeURIComponent(r.name)}`;
const select = selectRuns({ state: r => stateWords[r.state] ?? r.state, progress: share, duration: took }, rows);

// left is how long a run still takes, as its last step said.
function left(r) {
  if (r.state !== 'running' || !r.step || !r.step_time) return null;
  return Math.max(r.step.eta_seconds - (Date.now() - new Date(r.step_time)) / 1000, 0);
}

function show(listing) {
  runs = listing.runs;
  foot(listing.version, listing.folder);
  text($('folder'), listing.folder);
  notes(listing.trouble ? [{ kind: 'warn', text: `The coordinator is unreachable; showing data from the run directories: ${listing.trouble}` }] : []);
  const now = runs.filter(active);
  $('now').hidden = now.length === 0;
  patch($('now-list'), now.map(card));
  const jobs = listing.jobs ?? [];
  $('jobs').hidden = jobs.length < 2 && !jobs.some(j => j.waiting || j.kind); // a lone run's page lists its workers
  patch($('job-rows'), jobs.map(jobRow));
  for (const name of selected) if (!runs.some(r => r.name === name)) selected.delete(name);
  rows();
}

function card(r) {
  const done = 100 * share(r), rest = left(r);
  return el('li', { 'data-key': r.name },
    el('div', { class: 'bar' }, el('a', { href: address(r) }, r.name), pill(r.state)),
    el('div', { class: 'track', role: 'progressbar', 'aria-label': `Progress of ${r.name}`, 'aria-valuemin': 0, 'aria-valuemax': 100, 'aria-valuenow': Math.round(done) },
      svg('svg', { width: '100%', height: 10, 'aria-hidden': 'true' }, svg('rect', { class: 'done', height: 10, width: `${done}%` }))),
    el('p', { class: 'facts' },
      el('span', {}, r.epochs ? `epoch ${r.epoch} of ${r.epochs}` : 'waiting for its first step'),
      rest != null && el('span', {}, el('strong', {}, `${span(rest)} left`)),
      r.best && !r.unsupervised && el('span', {}, `best validation top-1 ${percent(r.best.top1)}`),
      r.state === 'running' && el('span', {}, times(r.workers, 'worker'))),
    r.reason && r.state !== 'running' && el('p', { class: 'soft small' }, r.reason));
}

function jobRow(j) {
  const most = 12, names = j.workers ?? [];
  const workers = names.slice(0, most).join('; ') + (names.length > most ? ` and ${count(names.length - most)} more` : '');
  return el('tr', {},
    el('th', { scope: 'row' }, j.id),
    el('td', {}, j.kind ?? j.directory),
    el('td', {}, pill(j.state)),
    el('td', { class: 'num' }, String(j.priority)),
    el('td', { class: 'wrap' }, workers || el('span', { class: 'soft' }, j.waiting ?? j.reason ?? dash)));
}

function rows() {
  const body = $('rows'), shown = select(runs.map(r => ({ ...r, summary: summaries[r.name] })));
  if (runs.length === 0) {
    patch(body, [el('tr', {}, el('td', { colspan: 13, class: 'wrap' }, 'No runs yet. Start one with ', el('code', {}, 'mp train DATA'), ' or ', el('code', {}, 'mp submit DATA'), '.'))]);
  } else if (shown.length === 0) {
    patch(body, [el('tr', {}, el('td', { colspan: 13 }, 'No run matches the search.'))]);
  } else {
    patch(body, shown.map(row));
  }
  hint();
}

function row(r) {
  const box = el('input', { type: 'checkbox', 'aria-label': `Compare ${r.name}`, 'data-run': r.name });
  box.checked = selected.has(r.name);
  const options = listOptions(r.summary).filter(o => !['data', 'model', 'recipe'].includes(o.name)); // these have columns
  const problem = r.problems?.length > 0 && r.state === 'unknown' ? el('span', { class: 'soft small' }, ' ', r.problems[0]) : null;
  return el('tr', { 'data-key': r.name },
    el('td', {}, box),
    el('th', { scope: 'row' }, el('a', { href: address(r), title: r.name }, r.summary?.label ?? r.name), problem),
    el('td', { class: 'num' }, r.best && !r.unsupervised ? percent(r.best.top1) : dash),
    robustCell(r.summary),
    el('td', { class: 'options' }, options.map(o => o.text).join(', ') || dash),
    el('td', { class: 'name', title: r.dataset }, r.dataset ? lastElement(r.dataset) : dash),
    el('td', { class: 'name', title: r.model }, r.model ? modelName(r.model) : dash, r.recipe && el('div', { class: 'soft small' }, `recipe ${r.recipe}`)),
    el('td', {}, pill(r.state), r.undelivered && el('div', { class: 'small', title: r.undelivered.join('\n') }, 'delivery failing')),
    el('td', {}, el('span', { class: 'meter' }, meter(share(r), { width: 50 }), r.updates ? percent(100 * share(r), 0) : dash)),
    el('td', { class: 'num' }, figure(latestTraining(r)?.loss)),
    el('td', { class: 'num' }, figure(latestTraining(r)?.images_per_second)),
    el('td', { class: 'time' }, r.began ? moment(new Date(r.began)) : dash),
    el('td', { class: 'num' }, span(took(r))));
}

function hint() {
  const n = selected.size;
  $('table-link').search = new URLSearchParams([...selected].map(name => ['run', name]));
  $('compare-button').disabled = n < 2;
  text($('compare-button'), n < 2 ? 'Compare' : `Compare ${n}`);
  text($('compare-hint'), n < 2 ? 'Select two or more' : '');
}

$('rows').addEventListener('change', ({ target: box }) => {
  if (box.checked) selected.add(box.dataset.run);
  else selected.delete(box.dataset.run);
  hint();
});

$('compare').addEventListener('submit', e => {
  e.preventDefault();
  location.href = `${root}compare?${[...selected].map(n => `run=${encodeURIComponent(n)}`).join('&')}`;
});

let states = new Map();
function news(listing) {
  for (const r of listing.runs) {
    const was = states.get(r.name);
    if (was != null && was !== r.state) say(`${r.name}: ${stateWords[r.state] ?? r.state}`);
  }
  states = new Map(listing.runs.map(r => [r.name, r.state]));
  show(listing);
}

try {
  news(await ask(`${root}api/runs`));
} catch (error) {
  notes([{ kind: 'bad', text: error.message }]);
}
follow(() => `${root}api/stream`, { runs: news });
watchSummaries('runs', [], response => {
  summaries = response.runs;
  rows();
});
setInterval(() => patch($('now-list'), runs.filter(active).map(card)), 1000);
