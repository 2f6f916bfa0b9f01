// One run: its snapshot first, then its stream line by line. What is shown is what run.js keeps in `run`; pieces of the page are
// drawn anew at most a few times a second.

import { showAttacks } from './attacks.js';
import { Curves } from './curves.js';
import { clusterAnswers, learningAnswers } from './answers.js';
import { lastElement, modelName } from './runlist.js';
import { Results } from './results.js';
import { showStored } from './stored.js';
import { showTabs } from './tabs.js';
import { Timeline } from './timeline.js';
import { controls } from './steer.js';
import { showPictures } from './pictures.js';
import { showCheckpoints, showConfig, showGoodput, showLedger } from './records.js';
import { showWarnings } from './warnings.js';
import { showWorkers } from './workers.js';
import { $, ask, el, follow, foot, hasLink, notes, put, repeat, root, say, stateWords, text } from './page.js';
import { count, dash, percent, times } from './format.js';

const name = decodeURIComponent(location.pathname.split('/').pop());
const address = `${root}api/runs/${encodeURIComponent(name)}`;

let run = null; // the snapshot, kept up to date
let work = null; // what is under way: {title, done, total}
const curves = new Curves($('charts'));
const timeline = new Timeline();
const results = new Results(address);

document.title = `${name} · mp`;
text($('name'), name);
let shownTab;
showTabs(tab => {
  shownTab = tab;
  refreshResults();
});

// refreshResults reads what the shown tab needs besides the stream.
async function refreshResults() {
  if (shownTab === 'attacks') await showAttacks(address);
  if (shownTab === 'results') await Promise.all([showStored(address), results.refresh()]);
}

// Pieces of the page that wait to be drawn.
const due = new Set();
let drawing = 0;
function redraw(...pieces) {
  pieces.forEach(p => due.add(p));
  drawing ||= setTimeout(() => {
    drawing = 0;
    const now = [...due];
    due.clear();
    now.forEach(p => p());
  }, 200);
}

function drawState() {
  const state = stateWords[run.state] ?? run.state;
  text($('state'), state);
  $('state').className = `pill ${run.state}`;
  document.title = `${run.updates ? `${percent(100 * run.update / run.updates, 0)} ` : ''}${state} · ${name} · mp`;
  const setting = key => run.config.find(c => c.name === key)?.value;
  text($('subtitle'), [lastElement(run.dataset ?? setting('data') ?? ''), modelName(run.model ?? setting('model') ?? ''), run.recipe && `recipe ${run.recipe}`, setting('epochs') && times(+setting('epochs'), 'epoch'), setting('batch-size') && `batch ${setting('batch-size')}`,
    setting('adversarial') && setting('adversarial') !== 'none' && `adversarial: ${setting('adversarial')}`, run.device].filter(Boolean).join(' · '));
  const share = run.updates ? 100 * run.update / run.updates : 0;
  $('done').setAttribute('width', `${share}%`);
  $('track').setAttribute('aria-valuenow', share.toFixed(0));
  const s = run.step;
  text($('progress-text'), s ? `Epoch ${s.epoch} of ${s.epochs}, step ${count(s.step)} of ${count(s.steps)} · ${percent(share, share < 10 ? 1 : 0)} · update ${count(run.update)} of ${count(run.updates)}`
    : run.updates ? `Update ${count(run.update)} of ${count(run.updates)}` : 'No step reported yet');
  const validating = run.state === 'running' && work && work.title !== 'train';
  text($('work'), validating ? `${work.title}: ${count(work.done)} of ${count(work.total)}` : '');
  const list = [];
  if (hasLink('ended')) list.push({ text: `The program has exited. To see this run again, run: ${run.command}` });
  const earlyStop = run.state === 'done' && run.story.findLast(e => e.start || e.story?.topic === 'early stop')?.story;
  if (earlyStop) list.push({ text: `Training ${earlyStop.text}.` });
  if (run.state === 'failed' || run.state === 'cancelled') list.push({ kind: 'bad', text: `The run ${run.state === 'failed' ? 'failed' : 'was cancelled'}${run.reason ? `: ${run.reason}` : ''}.` });
  else if (run.state !== 'running' && run.state !== 'done' && run.reason) list.push({ text: `${state[0].toUpperCase()}${state.slice(1)}: ${run.reason}.` });
  else if (run.state === 'paused' && run.cluster === 'none') list.push({ text: 'The run is unfinished. If it was interrupted, mp train --resume continues it.' });
  for (const failure of run.undelivered ?? []) list.push({ kind: 'warn', text: `This run is ${failure}.` });
  if (run.trouble && !run.local) list.push({ kind: 'warn', text: `The coordinator is unreachable; showing data from the run directory. ${run.trouble}` });
  for (const p of run.problems ?? []) list.push({ kind: run.state === 'queued' || run.state === 'unknown' ? '' : 'warn', text: p });
  notes(list);
  controls(run);
  drawClusterTab();
}

// A local run has no cluster. Its tab is about its workers, and exists only if there are several or one has failed.
function drawClusterTab() {
  const isPlain = run.local && run.faults === 0 && !run.story.some(e => e.view?.members?.length > 1);
  const panel = document.querySelector('[data-tab=cluster]');
  $('cluster-tab').hidden = isPlain;
  text($('cluster-tab'), run.local ? 'Workers' : 'Cluster');
  $('ledger').hidden = run.local && run.ledger.length === 0;

  const speedPanel = isPlain ? document.querySelector('[data-tab=learning]') : panel;
  if ($('speed').parentElement !== speedPanel) speedPanel.insertBefore($('speed'), isPlain ? null : $('timeline-title').parentElement);
  if (isPlain && !panel.hidden) location.replace('#learning');
}

const drawShort = () => { put($('answers'), learningAnswers(run)); put($('cluster-answers'), clusterAnswers(run, work)); };
const drawCurves = () => curves.show(run);
const drawWorkers = () => showWorkers(run);
const drawTimeline = () => { timeline.show(run); showWarnings(run); };
const drawRecords = () => { showGoodput(run); showLedger(run); showCheckpoints(run); };
const drawPictures = () => showPictures(run, address);
const drawTables = () => put($('tables'), run.tables.flatMap((file, i) => [i ? ', ' : '', el('a', { href: `${address}/tables/${file}`, download: `${name}-${file}` }, file)]));
const everything = [drawState, drawShort, drawCurves, drawWorkers, drawTimeline, drawRecords, drawPictures, drawTables, () => showConfig(run)];

// load reads the snapshot.
async function load() {
  run = await ask(address);
  foot(run.version);
  everything.forEach(f => f());
}

// reload replaces the snapshot, and continues the stream from its cursor.
let stream, reloading = false;
async function reload() {
  if (reloading) return;
  reloading = true;
  try {
    await load();
    stream.restart(run.cursor);
  } catch {
    run.revision = null; // the next state tries again
  } finally {
    reloading = false;
  }
}

// Records are only appended here. After a rollback or a resume the server changes the run's revision, and the page reloads the snapshot.
function step(s, time) {
  const scalars = Object.fromEntries(Object.entries(s.scalars ?? {}).map(([name, value]) => [`scalars.${name}`, value]));
  const values = { ...s, ...scalars, time: new Date(time).getTime() };
  for (const [name, column] of Object.entries(run.steps)) if (Array.isArray(column)) column.push(values[name]);
  const hasNewScalar = Object.keys(scalars).some(name => !(name in run.steps));
  if (hasNewScalar || run.steps.update.length > 9000) reload(); // the server lists the charts, and thins the steps out
}

// line takes a line of the run's files.
function line(e) {
  switch (e.kind) {
    case 'step':
      step(e.step, e.time);
      redraw(drawCurves);
      break;
    case 'epoch':
      run.epoch_list.push(e.epoch);
      redraw(drawCurves);
      break;
    case 'validation':
      work = null;
      run.validations.push(e.validation);
      say(`Epoch ${e.validation.epoch} of ${e.validation.epochs} validated: top-1 ${percent(e.validation.top1)}${e.validation.best ? ', the best so far' : ''}`);
      redraw(drawCurves, drawTimeline);
      break;
    case 'picture':
      run.pictures.push(e.picture);
      redraw(drawPictures);
      break;
    case 'start': case 'view': case 'fault': case 'leader': case 'story': case 'summary':
      if (e.start?.job) run.config = Object.entries(e.start.job).map(([k, v]) => ({ name: k, value: String(v) }));
      run.story.push(e);
      if (e.view?.warning) say(e.view.reason);
      redraw(drawTimeline, () => showConfig(run));
  }
}

try {
  await load();
  stream = follow(id => `${address}/stream?from=${id || run.cursor}`, {
    line,
    state: s => {
      if (s.revision !== run.revision) reload();
      if (s.state !== run.state) say(`The run is ${stateWords[s.state] ?? s.state}`);
      for (const key of ['best', 'step', 'goodput', 'reason', 'trouble', 'problems', 'job', 'undelivered']) delete run[key]; // left out where there is none
      Object.assign(run, s, { revision: run.revision }); // only a snapshot changes it
      redraw(drawState, drawShort, drawWorkers, drawRecords);
    },
    progress: p => {
      work = p;
      redraw(drawState, drawShort);
    },
    reset: reload,
    trouble: t => notes([{ kind: 'bad', text: t.error }]),
  });
  repeat(() => hasLink('live') && refreshResults());
  setInterval(() => { drawShort(); drawState(); }, 1000); // times go on
} catch (error) {
  notes([{ kind: 'bad', text: `${error.message}.` }]);
  text($('subtitle'), dash);
  text($('link'), 'not found');
}
