// The curves of one run, and the same as a table.

import { Chart, join, smooth } from './chart.js';
import { $, el, put, text } from './page.js';
import { count, dash, figure, percent, span } from './format.js';

const percentAxis = { value: v => v.toFixed(1) };

export class Curves {
  constructor(box) {
    this.box = box;
  }

  // make draws empty charts: those that the server lists, and accuracy beside the loss.
  make(list) {
    this.steps = [];
    for (const c of list) {
      const told = c.name === 'loss' ? 'training, raw' : 'raw';
      const series = c.noisy ? [{ label: told, colour: 'train-faint', width: 1 }, { label: 'smoothed', colour: 'train' }] : [{ label: told, colour: 'train' }];
      if (c.name === 'loss') series.push({ label: 'validation', colour: 'val', dash: [8, 4], points: true });
      const chart = new Chart(this.box, { title: c.title, series, empty: c.measured ? 'Not measured yet' : 'No step reported yet',
        from: c.from_zero && [0, c.share ? 1 : 0], ...(c.share && percentAxis) });
      this.steps.push({ ...c, chart });
      if (c.name === 'loss') this.accuracy = new Chart(this.box, { title: 'Accuracy, %', series: [], ...percentAxis, empty: 'No completed epoch yet' });
    }
  }

  show(run) {
    if (!this.steps) this.make(run.charts);
    const s = run.steps, v = run.validations, e = run.epoch_list;
    const perEpoch = run.step?.steps || e[0]?.update;
    const x = u => perEpoch ? `update ${count(u)}, epoch ${(u / perEpoch).toFixed(1)}` : `update ${count(u)}`;
    for (const chart of [this.accuracy, ...this.steps.map(c => c.chart)]) chart.options.x = x;
    text($('curves-note'), s.each > 1 ? `Downsampled: each point is the mean of ${s.each} reported steps.` : '');

    for (const c of this.steps) {
      const column = c.share ? s[c.name].map(v => v && 100 * v) : s[c.name];
      const data = [s.update, column, ...(c.noisy ? [smooth(column)] : [])];
      if (s.update.length === 0 || c.measured && !column.some(n => n > 0)) c.chart.set([[]]);
      else if (c.name !== 'loss') c.chart.set(data);
      else c.chart.set(v.length > 0 ? join([data, [v.map(p => p.update), v.map(p => p.loss)]]) : [...data, s.update.map(() => null)]);
    }

    const lines = [
      [e, 'top1', { label: 'training top-1', colour: 'train' }], [v, 'top1', { label: 'validation top-1', colour: 'val', dash: [8, 4] }],
      [e, 'top5', { label: 'training top-5', colour: 'third' }], [v, 'top5', { label: 'validation top-5', colour: 'fourth', dash: [8, 4] }],
      [v.filter(p => p.robust), p => p.robust.top1, { label: 'held-out robust top-1', colour: 'run-5', dash: [2, 3] }],
      [v.filter(p => p.robust?.clean_top1 != null), p => p.robust.clean_top1, { label: 'held-out clean top-1', colour: 'run-6', dash: [2, 3] }],
    ].filter(l => l[0].length > 0);
    const value = (p, key) => typeof key === 'function' ? key(p) : p[key];
    this.accuracy.set(lines.length === 0 ? [[]] : join(lines.map(([list, key]) => [list.map(p => p.update), list.map(p => value(p, key))])),
      lines.map(([list, , line]) => ({ ...line, points: list.length < 60 })));

    this.table(run);
  }

  table(run) {
    const robust = run.validations.some(v => v.robust);
    put($('epoch-head'), el('tr', {}, el('th', { scope: 'col', class: 'num' }, 'Epoch'), ['Loss', 'Top-1', 'Top-5', 'Images/s', 'Duration', 'Validation loss', 'Top-1', 'Top-5', robust && 'Robust top-1', 'Best']
      .filter(Boolean).map(h => el('th', { scope: 'col', class: 'num' }, h))));
    const updates = [...new Set([...run.epoch_list, ...run.validations].map(p => p.update))].sort((a, b) => a - b);
    put($('epoch-rows'), updates.length === 0 ? el('tr', {}, el('td', { colspan: 11 }, 'No completed epoch yet.')) : updates.map(u => {
      const e = run.epoch_list.find(p => p.update === u), v = run.validations.find(p => p.update === u);
      const cell = words => el('td', { class: 'num' }, words);
      return el('tr', {}, el('th', { scope: 'row', class: 'num' }, count((e ?? v).epoch)),
        cell(e ? figure(e.loss) : dash), cell(e ? percent(e.top1) : dash), cell(e ? percent(e.top5) : dash), cell(e ? figure(e.images_per_second) : dash), cell(e ? span(e.seconds) : dash),
        cell(v ? figure(v.loss) : dash), cell(v ? percent(v.top1) : dash), cell(v ? percent(v.top5) : dash), robust && cell(v?.robust ? percent(v.robust.top1) : dash), cell(v?.best ? 'best so far' : ''));
    }));
  }
}
