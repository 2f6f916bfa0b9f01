// What is kept and counted: goodput, the sample ledger, checkpoints, the configuration.

import { describeParent } from './summaries.js';
import { $, el, put, text } from './page.js';
import { bytes, clock, count, dash, percent, span, times } from './format.js';

export function showGoodput(run) {
  const g = run.goodput;
  if (!g || g.wall_seconds <= 0) {
    put($('goodput'), el('p', { class: 'soft' }, 'Not enough steps yet to measure goodput.'));
    return;
  }
  const item = (name, value, more) => el('div', {}, el('dt', {}, name), el('dd', {}, value, more && el('small', {}, more)));
  put($('goodput'), el('dl', { class: 'figures' },
    item('Goodput', g.step_seconds > 0 ? percent(100 * g.share, 1) : dash, g.step_seconds > 0 ? 'fraction of the time spent on committed steps' : 'too few fault-free steps to measure'),
    item('Committed steps', count(g.committed_steps), g.step_seconds > 0 ? `${span(g.step_seconds)} each without faults` : 'each update counts once'),
    item('Time', span(g.wall_seconds), 'excluding validation and pauses'),
    item('Faults', count(g.faults), g.faults === 0 ? 'none' : g.detect_median > 0 ? `detected after ${span(g.detect_median)}, p99 ${span(g.detect_p99)}` : 'detected immediately'),
    item('Recovery', g.recover_median > 0 ? span(g.recover_median) : dash, g.recover_median > 0 ? `from detection to the next step; p99 ${span(g.recover_p99)}` : 'no recovery so far')));
}

export function showLedger(run) {
  const l = run.ledger, whole = l.filter(e => e.whole), proven = l.filter(e => e.proven);
  $('ledger-box').hidden = l.length === 0;
  text($('ledger-note'), l.length > 0 ? `${count(proven.length)} of ${times(whole.length, 'complete epoch')} verified: every sample was used exactly once${l[0].held_out > 0 ? `; ${count(l[0].held_out)} are held out of training and never used` : ''}${l[0].left_out > 0 ? `; ${times(l[0].left_out, 'file')} cannot be read and ${l[0].left_out === 1 ? 'is' : 'are'} not counted` : ''}.`
    : run.cluster === 'knows' ? 'No committed steps yet.' : run.cluster === 'none' ? 'The ledger needs the coordinator that ran the job; mp verify checks a finished run.' : 'The ledger is stored at the coordinator that ran the job, not in the run’s directory; this page’s coordinator does not know the job.');
  put($('ledger-rows'), l.map(e => el('tr', {},
    el('th', { scope: 'row', class: 'num' }, count(e.epoch)),
    ...[e.images, e.expected_images, e.missing, e.repeated].map(n => el('td', { class: 'num' }, count(n))),
    el('td', {}, el('code', {}, e.hash)), el('td', {}, e.expected_hash ? el('code', {}, e.expected_hash) : dash),
    el('td', {}, e.proven ? (e.held_out > 0 ? 'every sample once, except held-out images' : 'every sample once') : e.whole ? el('strong', {}, 'NOT VERIFIED') : 'in progress'))));
}

export function showCheckpoints(run) {
  const list = run.checkpoints;
  const told = run.story.filter(e => e.story?.topic === 'checkpoint');
  const sum = run.sha256 && el('p', { class: 'soft' }, 'SHA-256 of the final weights: ', el('code', {}, run.sha256));
  if (list.length === 0) {
    put($('checkpoints'), told.length === 0 ? el('p', { class: 'soft' }, 'No checkpoint yet.') : el('p', {}, `${times(told.length, 'checkpoint')}; latest: ${told[told.length - 1].story.text}.`), sum);
    return;
  }
  put($('checkpoints'), el('div', { class: 'scroll', tabindex: 0, role: 'region', 'aria-labelledby': 'checkpoints-title' }, el('table', { class: 'rows' },
    el('thead', {}, el('tr', {}, el('th', { scope: 'col' }, 'Name'), el('th', { scope: 'col', class: 'num' }, 'Update'), el('th', { scope: 'col', class: 'num' }, 'Size'), el('th', { scope: 'col' }, 'Saved'), el('th', { scope: 'col' }, ''))),
    el('tbody', {}, list.map(c => el('tr', {}, el('th', { scope: 'row' }, c.name), el('td', { class: 'num' }, count(c.update)), el('td', { class: 'num' }, bytes(c.bytes)), el('td', {}, clock(new Date(c.time))),
      el('td', {}, [c.best && 'best', !c.whole && 'arriving'].filter(Boolean).join(', '))))))), sum);
}

const encodedOptions = ['graph', 'method-graph'];

export function showConfig(run) {
  const parents = (run.parents ?? []).map(p => ({ name: p.path, value: describeParent(p) }));
  const isChosen = c => Number(run.chosen?.includes(c.name) ?? false);
  const options = run.config.filter(c => !encodedOptions.includes(c.name)).toSorted((a, b) => isChosen(b) - isChosen(a));
  const items = [...parents, ...options].map(c => el('div', {}, el('dt', {}, c.name), el('dd', {}, c.value === '' ? dash : c.value)));
  put($('config'), items.length === 0 ? el('div', {}, el('dt', {}, 'Unknown: job.yaml is missing')) : items);
}
