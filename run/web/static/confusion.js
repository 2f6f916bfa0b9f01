// The confusion matrix of the Results tab. With many classes it shows one class and those most confused with it.

import { count, times } from './format.js';
import { $, el, put } from './page.js';

const maxComplete = 30; // classes up to which all are shown
const neighborhood = 15; // classes shown otherwise
const listedConfusions = 8;
const shades = 5;

export class ConfusionMatrix {
  // onSelect receives {label, predicted} of a clicked cell.
  constructor(onSelect) {
    for (const box of [$('matrix'), $('confusions')]) {
      box.addEventListener('click', event => {
        const cell = event.target.closest('button')?.dataset;
        if (!cell) return;
        const [label, predicted] = [Number(cell.label), Number(cell.predicted)];
        if (box !== $('matrix')) this.focus(label);
        onSelect({ label, predicted });
      });
    }
  }

  // show draws the matrix of results, around the class center if it has too many classes.
  show(results, center) {
    this.classes = results.per_class;
    this.rows = Map.groupBy(results.cells, ([label]) => label);
    this.errors = results.cells.filter(([label, predicted]) => label !== predicted);
    this.listConfusions();
    this.focus(center);
  }

  focus(center) {
    const isComplete = this.classes.length <= maxComplete;
    const shown = isComplete ? this.classes.map(c => c.label) : this.findNeighbors(center);
    put($('matrix-note'), 'Rows are labels, columns are predictions. Select a count to see its images.', !isComplete && [
      ` Shown are ${shown.length} of ${count(this.classes.length)} classes: `, this.name(center),
      ' and those most confused with it. Select another class in the table above.']);
    const heading = predicted => el('th', { scope: 'col', title: this.classes[predicted].name }, el('span', {}, this.name(predicted)));
    $('matrix').replaceChildren(
      el('thead', {}, el('tr', {}, el('td', { class: 'corner' }, 'predicted →', el('br'), 'label ↓'), shown.map(heading),
        !isComplete && el('th', { scope: 'col', class: 'soft' }, el('span', {}, 'other classes')))),
      el('tbody', {}, shown.map(label => this.createRow(label, shown, isComplete))));
  }

  // findNeighbors returns center, the classes most confused with it, and then those most confused with these.
  findNeighbors(center) {
    const chosen = new Set([center]);
    for (const from of chosen) { // also visits the classes that the loop adds
      const confusions = new Map();
      for (const [label, predicted, n] of this.errors) {
        if (label !== from && predicted !== from) continue;
        const other = label === from ? predicted : label;
        confusions.set(other, (confusions.get(other) ?? 0) + n);
      }
      for (const [other] of [...confusions].sort((a, b) => b[1] - a[1])) {
        if (chosen.add(other).size === neighborhood) return [...chosen];
      }
    }
    return [...chosen];
  }

  createRow(label, shown, isComplete) {
    const counts = new Map(this.rows.get(label)?.map(([, predicted, n]) => [predicted, n]));
    const others = shown.reduce((rest, predicted) => rest - (counts.get(predicted) ?? 0), this.classes[label].support);
    return el('tr', {}, el('th', { scope: 'row', title: this.classes[label].name }, el('span', {}, this.name(label))),
      shown.map(predicted => this.createCell(label, predicted, counts.get(predicted))),
      !isComplete && el('td', { class: 'soft' }, count(others)));
  }

  createCell(label, predicted, n) {
    if (!n) return el('td', { class: 'soft' }, '0');
    // The square root keeps single errors visible.
    const shade = Math.ceil(shades * Math.sqrt(n / this.classes[label].support));
    const description = `${times(n, 'image')} labelled ${this.classes[label].name}, predicted as ${this.classes[predicted].name}`;
    return el('td', {}, el('button', {
      type: 'button', class: `${label === predicted ? 'right' : 'wrong'} shade-${shade}`, title: description, 'aria-label': description,
      'data-label': label, 'data-predicted': predicted,
    }, count(n)));
  }

  listConfusions() {
    const largest = this.errors.toSorted((a, b) => b[2] - a[2]).slice(0, listedConfusions);
    $('confusions').parentElement.hidden = largest.length === 0;
    $('confusions').replaceChildren(...largest.map(([label, predicted, n]) => el('li', {},
      el('button', { type: 'button', class: 'plain', 'data-label': label, 'data-predicted': predicted }, this.name(label), ' predicted as ', this.name(predicted)),
      el('span', {}, count(n)))));
  }

  // mark highlights the selected cell, or the errors of a selected class.
  mark({ label, predicted }) {
    for (const button of $('matrix').querySelectorAll('button')) {
      const column = Number(button.dataset.predicted);
      const isSelected = Number(button.dataset.label) === label && (predicted == null ? column !== label : column === predicted);
      button.ariaPressed = String(isSelected);
    }
  }

  name(index) {
    return el('bdi', {}, this.classes[index].name);
  }
}
