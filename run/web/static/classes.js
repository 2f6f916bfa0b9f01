// The table of per-class metrics in the Results tab.

import { count, dash, fixed, percent } from './format.js';
import { $, el, text } from './page.js';
import { matches, SortOrder } from './sorting.js';

const firstRows = 12;
const moreRows = 100;

// measured returns a metric of a class, or null if the class has no images.
const measured = name => c => (c.support > 0 ? c[name] : null);

export class ClassTable {
  // onSelect receives the index of a clicked class.
  constructor(onSelect) {
    this.onSelect = onSelect;
    this.order = new SortOrder($('class-head'), {
      name: c => c.name,
      support: c => c.support,
      recall: measured('recall'),
      precision: c => (c.predicted > 0 ? c.precision : null),
      f1: measured('f1'),
      auc: c => c.auc,
    }, () => this.draw());
    $('class-search').addEventListener('input', () => this.draw());
    $('class-more').addEventListener('click', () => {
      this.limit += moreRows;
      this.draw();
    });
  }

  show(results) {
    // Sorting is stable, so equal recalls stay ordered by F1, as in mp evaluate.
    this.classes = results.per_class.toSorted((a, b) => a.f1 - b.f1);
    this.weakest = this.classes.filter(c => c.support > 0).reduce((a, b) => (b.recall < a.recall ? b : a)).label;
    this.limit = firstRows;
    $('class-search').hidden = this.classes.length <= firstRows;
    this.draw();
  }

  draw() {
    const found = this.order.apply(this.classes.filter(c => matches($('class-search').value, [c.name])));
    const rows = found.slice(0, this.limit).map(c => this.createRow(c));
    $('class-rows').replaceChildren(...(rows.length > 0 ? rows : [el('tr', {}, el('td', { colspan: 6 }, 'No class matches the search.'))]));
    $('class-more').hidden = found.length <= this.limit;
    text($('class-more'), `Show more of ${count(found.length)} classes`);
  }

  createRow(c) {
    const button = el('button', { type: 'button', class: 'plain' }, el('bdi', {}, c.name));
    button.addEventListener('click', () => this.onSelect(c.label));
    const isWeakest = c.label === this.weakest && c.recall < 100;
    const cells = [
      percent(measured('recall')(c), 1), c.predicted > 0 ? percent(c.precision, 1) : dash, percent(measured('f1')(c), 1),
      count(c.support), c.auc == null ? dash : fixed(c.auc, 3),
    ];
    return el('tr', {}, el('th', { scope: 'row' }, button, isWeakest && [' ', el('span', { class: 'pill stopped' }, 'weakest')]),
      cells.map(value => el('td', { class: 'num' }, value)));
  }
}
