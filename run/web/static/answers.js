// The summary of a run as cards: on its learning, and on its cluster.

import { el } from './page.js';
import { count, figure, milliseconds, moment, percent, span, times, worker } from './format.js';

export const learningAnswers = run => cards([...accuracies(run), learning(run), end(run)]);
export const clusterAnswers = (run, work) => cards([health(run, work), slow(run)]);

const cards = answers => answers.filter(Boolean).map(a =>
  el('div', { class: `answer ${a.kind ?? ''}` }, el('h3', {}, a.question), el('p', { class: 'big' }, a.answer), el('p', { class: 'soft small' }, a.detail)));

// trend compares the newest tenth of the reported losses with the tenth before: a change counts beyond two standard errors.
export function trend(loss) {
  const known = loss.filter(v => v != null);
  const n = Math.max(5, Math.floor(known.length / 10));
  if (known.length < 2 * n) return null;
  const of = part => {
    const mean = part.reduce((a, v) => a + v, 0) / part.length;
    return { mean, error: part.reduce((a, v) => a + (v - mean) ** 2, 0) / part.length / (part.length - 1) };
  };
  const now = of(known.slice(-n)), then = of(known.slice(-2 * n, -n));
  const change = now.mean - then.mean, doubt = 2 * Math.sqrt(now.error + then.error);
  return { change, points: n, word: Math.abs(change) <= doubt ? 'level' : change < 0 ? 'falls' : 'rises' };
}

// accuracies describes the best checkpoint, with one card for each set of images.
function accuracies({ best, unsupervised }) {
  if (!best) return [];
  const detail = `${times(best.images, 'image')}, best epoch ${best.epoch}`;
  if (unsupervised) return [{ question: 'Validation loss', answer: figure(best.loss), detail }];
  const { robust } = best;
  const threat = robust && [robust.attack ?? 'PGD-10', robust.norm, robust.eps && `eps ${robust.eps}`].filter(Boolean).join(', ');
  return [
    { question: 'Validation top-1', answer: percent(best.top1), detail },
    best.balanced_accuracy != null && { question: 'Validation balanced accuracy', answer: percent(best.balanced_accuracy), detail: 'selects the best epoch' },
    best.macro_f1 != null && { question: 'Validation macro F1', answer: percent(best.macro_f1), detail: 'selects the best epoch' },
    robust && { question: 'Top-1 under attack', answer: percent(robust.top1), kind: best.warnings?.length > 0 ? 'warn' : '',
      detail: `${times(robust.images, 'held-out training image')}; ${threat}${robust.clean_top1 == null ? '' : `; ${percent(robust.clean_top1)} without attack`}${best.warnings?.length > 0 ? `; unreliable: ${best.warnings[0]}` : ''}` },
  ];
}

function learning(run) {
  const question = 'Is it learning?';
  if (run.steps.loss.length === 0) return { question, answer: 'Not yet', detail: 'no step reported yet' };
  const loss = run.steps.loss[run.steps.loss.length - 1];
  if (loss == null) return { question, answer: 'No: it diverged', kind: 'bad', detail: 'the loss is NaN or infinite: lower --lr, or set --clip-grad' };
  const overfitted = run.story.findLast(e => e.story?.topic === 'overfitting' && e.story.warning);
  if (overfitted) return { question, answer: 'Catastrophic overfitting', kind: 'bad', detail: overfitted.story.text };
  if (run.state === 'done') return { question: 'Training loss', answer: figure(run.epoch_list.at(-1)?.loss ?? loss), detail: 'at the end of training' };
  if (run.state === 'failed') return { question: 'Training loss', answer: figure(loss), detail: 'before the run failed' };
  const t = trend(run.steps.loss);
  const detail = `training loss ${figure(loss)}`;
  switch (t?.word) {
    case 'falls': return { question, answer: 'Yes, loss is falling', kind: 'good', detail };
    case 'rises': return { question, answer: 'Loss is rising', kind: 'warn', detail };
    case 'level': return { question, answer: 'Loss is flat', detail };
  }
  return { question, answer: `Loss ${figure(loss)}`, detail: 'too few steps for a trend' };
}

// quietFor is how many seconds a training run may report nothing before the page mentions it.
const quietFor = 45;

function health(run, work) {
  const question = 'Is it healthy?';
  const faults = run.story.filter(e => e.view?.warning && !e.view.recover_seconds);
  const last = faults[faults.length - 1];
  const ago = t => (Date.now() - new Date(t)) / 1000;
  const story = last ? `${times(run.faults, 'fault')} so far, the last ${run.state === 'running' ? `${span(ago(last.time))} ago` : `at ${moment(new Date(last.time))}`}: ${last.view.reason}` : 'no faults so far';
  switch (run.state) {
    case 'failed': return { question, answer: 'Failed', kind: 'bad', detail: run.reason || story };
    case 'cancelled': return { question, answer: 'Cancelled', kind: 'bad', detail: run.reason || story };
    case 'stopped': return { question, answer: 'Stopped', kind: 'warn', detail: 'no recent output; resume with mp train --resume' };
    case 'paused': case 'draining': return { question, answer: run.state === 'paused' ? 'Paused' : 'Saving', kind: 'warn', detail: run.reason || story };
    case 'queued': case 'unknown': return { question, answer: 'Waiting', detail: run.reason || 'not started' };
    case 'copying': return { question, answer: 'Copy incomplete', kind: 'warn', detail: run.reason };
    case 'done': return { question, answer: 'Done', kind: 'good', detail: story };
  }
  const quiet = ago(run.newest);
  if (quiet > quietFor && !work) return { question, answer: `No updates for ${span(quiet)}`, kind: 'warn', detail: story };
  const recovered = last && run.story.some(e => e.view?.recover_seconds && e.view.number >= last.view.number);
  if (last && !recovered && ago(last.time) < 60) return { question, answer: 'Recovering', kind: 'warn', detail: last.view.reason };
  const goodput = run.goodput?.step_seconds > 0 ? `goodput ${percent(100 * run.goodput.share, 0)}; ` : '';
  return { question, answer: `Yes, ${times(run.workers, 'worker')}`, kind: 'good', detail: goodput + story };
}

function end(run) {
  const question = 'When will it finish?';
  const took = run.began && run.newest ? (new Date(run.newest) - new Date(run.began)) / 1000 : null;
  const speed = run.step ? `${figure(run.step.images_per_second)} images/s` : '';
  if (run.state === 'done') return { question: 'Training', answer: 'Done', kind: 'good', detail: `after ${span(took)}, at ${moment(new Date(run.newest))}` };
  if (run.state !== 'running' || !run.step) {
    const words = { copying: 'After it is copied', paused: 'After it is resumed', draining: 'After it is resumed', failed: 'Failed', cancelled: 'Cancelled', stopped: 'After it is resumed' };
    return { question, answer: words[run.state] ?? 'Unknown', detail: run.updates ? run.update < run.updates ? `${times(run.updates - run.update, 'update')} to go` : 'all updates are done' : '' };
  }
  const left = remaining(run);
  if (run.update >= run.updates) return { question, answer: 'Shortly', detail: 'all updates are done; validating and saving' };
  return { question, answer: `In ${span(left)}`, detail: `about ${moment(new Date(Date.now() + 1000 * left))}; ${speed}` };
}

// remaining is what the newest step said, less the time since, but not less than the steps that are left take: a validation may
// be under way.
function remaining(run) {
  const since = (Date.now() - new Date(run.step_time)) / 1000;
  return Math.max(run.step.eta_seconds - since, (run.updates - run.update) * (stepSeconds(run) ?? 0), 0);
}

// stepSeconds is how long a step takes: as measured undisturbed or, before that, at the newest speed.
export function stepSeconds(run) {
  if (run.goodput?.step_seconds > 0) return run.goodput.step_seconds;
  const batch = +run.config.find(c => c.name === 'batch-size')?.value;
  return run.step?.images_per_second > 0 && batch > 0 ? batch / run.step.images_per_second : null;
}

// slowShare is the share of a step from which a wait for a worker is reported as slow.
export const slowShare = 0.15;

// ofStep says how much of a step a wait is.
export const ofStep = share => share == null ? '' : share >= 1 ? ', as long as a full step' : `, ${percent(100 * share, 0)} of a step`;

// slowest is for whom the ring waits longest.
export function slowest(run) {
  const told = run.crew.filter(w => w.reported);
  if (told.length === 0) return null;
  const w = told.reduce((a, b) => b.arrival_skew > a.arrival_skew ? b : a);
  const step = stepSeconds(run);
  // A worker without shards waits a whole step for all others, so they are compared with each other.
  const computing = told.filter(k => k.shards.length > 0);
  const hasSpare = computing.length > 0 && run.crew.some(k => k.shards.length === 0);
  const skew = w.arrival_skew - (hasSpare ? Math.min(...computing.map(k => k.arrival_skew)) : 0);
  return { ...w, arrival_skew: skew, share: step ? skew / step : null, told: told.length };
}

export function slow(run) {
  const question = run.state === 'running' ? 'Which worker is slow?' : 'Which worker was slow?';
  const w = slowest(run);
  if (!w) return { question, answer: 'Unknown', detail: 'no worker has reported' };
  if (run.crew.length === 1) return { question, answer: 'One worker', detail: 'no other worker waits for it' };
  const wait = `the ring waits ${milliseconds(w.arrival_skew)} per step for it${ofStep(w.share)}`;
  if (w.share >= slowShare) return { question, answer: worker(w.name).name, kind: 'warn', detail: wait };
  return { question, answer: 'None', kind: 'good', detail: `longest for ${worker(w.name).name}: ${wait}` };
}
