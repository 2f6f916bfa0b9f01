// The curves of one run, and the same as a table.

import { Chart, join } from './chart.js';
import { EpochCharts } from './epochcharts.js';
import { smooth, watchSmoothing } from './scales.js';
import { $, el, put, text } from './page.js';
import { count, dash, figure, fixed, percent, span } from './format.js';

const percentAxis = { value: v => fixed(v, 1) };

export class Curves {
  constructor(box) {
    this.box = box;
    this.smoothing = watchSmoothing(() => this.run && this.show(this.run));
  }

  // make adds the missing charts, empty: those that the server lists, and accuracy beside the loss. A training method's come with its first step.
  make(list) {
    this.steps ??= [];
    for (const c of list.filter(c => !this.steps.some(made => made.name === c.name))) {
      const told = c.name === 'loss' ? 'training, raw' : c.noisy ? 'raw' : c.axis;
      const series = c.noisy ? [{ label: told, colour: 'train-faint', width: 1 }, { label: 'smoothed', colour: 'train' }] : [{ label: told, colour: 'train' }];
      if (c.name === 'loss') series.push({ label: 'validation', colour: 'val', dash: [8, 4], points: true });
      const chart = new Chart(c.cluster ? $('speed-charts') : this.box, { title: c.title, yLabel: c.axis, series, canLog: !c.cluster,
        from: c.from_zero && [0, c.share ? 1 : 0], ...(c.share && percentAxis) });
      this.steps.push({ ...c, chart });
      if (c.name === 'loss') this.accuracy = new EpochCharts(this.box);
    }
  }

  show(run) {
    this.make(run.charts);
    this.run = run;
    const s = run.steps, v = run.validations, e = run.epoch_list;
    const perEpoch = run.step?.steps || e[0]?.update;
    const x = u => perEpoch ? `update ${count(u)}, epoch ${fixed(u / perEpoch, 1)}` : `update ${count(u)}`;
    for (const { chart } of this.steps) chart.options.x = x;
    text($('curves-note'), s.each > 1 ? `Downsampled: each point is the mean of ${s.each} reported steps.` : s.update.length === 0 ? 'No step reported yet.' : '');
    $('smoothing-box').hidden = s.update.length === 0;
    $('speed').hidden = s.update.length === 0;

    for (const c of this.steps) {
      const column = c.share ? s[c.name].map(v => v && 100 * v) : s[c.name] ?? s.update.map(() => null);
      const data = [s.update, column, ...(c.noisy ? [smooth(s.update, column, this.smoothing())] : [])];
      if (s.update.length === 0 || c.measured && !column.some(n => n > 0)) c.chart.set([[]]);
      else if (c.name !== 'loss') c.chart.set(data);
      else c.chart.set(v.length > 0 ? join([data, [v.map(p => p.update), v.map(p => p.loss)]]) : [...data, s.update.map(() => null)]);
    }

    this.accuracy.show(run);
    this.table(run);
  }

  table(run) {
    const robust = run.validations.some(v => v.robust);
    put($('epoch-head'), el('tr', {}, el('th', { scope: 'col', class: 'num' }, 'Epoch'), ['Training loss', 'Training top-1', 'Training top-5', 'Images/s', 'Duration', 'Validation loss', 'Validation top-1', 'Validation top-5', robust && 'Held-out robust top-1', 'Best']
      .filter(Boolean).map(h => el('th', { scope: 'col', class: 'num' }, h))));
    const updates = [...new Set([...run.epoch_list, ...run.validations].map(p => p.update))].sort((a, b) => a - b);
    const [epochs, validations] = [run.epoch_list, run.validations].map(list => new Map(list.map(p => [p.update, p])));
    put($('epoch-rows'), updates.length === 0 ? el('tr', {}, el('td', { colspan: 11 }, 'No completed epoch yet.')) : updates.map(u => {
      const e = epochs.get(u), v = validations.get(u);
      const cell = words => el('td', { class: 'num' }, words);
      const accuracy = value => cell(run.unsupervised ? dash : percent(value));
      return el('tr', {}, el('th', { scope: 'row', class: 'num' }, count((e ?? v).epoch)),
        cell(e ? figure(e.loss) : dash), accuracy(e?.top1), accuracy(e?.top5), cell(e ? figure(e.images_per_second) : dash), cell(e ? span(e.seconds) : dash),
        cell(v ? figure(v.loss) : dash), accuracy(v?.top1), accuracy(v?.top5), robust && cell(v?.robust ? percent(v.robust.top1) : dash), cell(v?.best ? 'best so far' : ''));
    }));
  }
}
