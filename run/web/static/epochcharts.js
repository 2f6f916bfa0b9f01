// The charts of a run's accuracy by epoch. Held-out images have their own chart, because they are not the validation images.

import { Chart, join } from './chart.js';
import { fixed } from './format.js';

const training = { label: 'training', colour: 'train' };
const validation = { label: 'validation', colour: 'val', dash: [8, 4] };

// hasTop5 reports whether top-5 accuracy says anything. Earlier versions do not log the number of classes, but with five or fewer it is always 100 %.
export const hasTop5 = run => !run.few_classes && !run.unsupervised && [...run.epoch_list, ...run.validations].some(p => p.top5 < 100);

export class EpochCharts {
  constructor(box) {
    const create = (title, yLabel) => new Chart(box, {
      title, yLabel, xLabel: 'epoch', series: [], value: v => fixed(v, 1), x: v => `epoch ${v}`,
    });
    this.top1 = create('Accuracy', 'top-1, %');
    this.means = create('Mean over the classes, on validation images', '%');
    this.robust = create('Accuracy on held-out training images', 'top-1, %');
    this.top5 = create('Top-5 accuracy', 'top-5, %');
  }

  show(run) {
    const [epochs, validations] = run.unsupervised ? [[], []] : [run.epoch_list, run.validations];
    plot(this.top1, [[training, epochs, p => p.top1], [validation, validations, p => p.top1]]);
    plot(this.top5, hasTop5(run) ? [[training, epochs, p => p.top5], [validation, validations, p => p.top5]] : []);
    plot(this.means, [
      [{ ...validation, label: 'balanced accuracy' }, validations, p => p.balanced_accuracy],
      [{ ...validation, label: 'macro F1' }, validations, p => p.macro_f1],
    ]);
    plot(this.robust, [
      [{ label: 'clean', colour: 'third' }, validations, p => p.robust?.clean_top1],
      [{ label: 'under attack', colour: 'run-5', dash: [8, 4] }, validations, p => p.robust?.top1],
    ]);
  }
}

// plot draws curves, each a style, a list of epochs' records and a function that reads a record's value.
function plot(chart, curves) {
  const tables = [];
  const series = [];
  for (const [style, records, read] of curves) {
    const measured = records.filter(p => read(p) != null);
    if (measured.length === 0) continue;
    tables.push([measured.map(p => p.epoch), measured.map(read)]);
    series.push({ ...style, points: measured.length < 60 });
  }
  chart.set(tables.length > 0 ? join(tables) : [[]], series);
}
