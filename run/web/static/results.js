// The Results tab: metrics, classes and confusion matrix of one split, and the suspicious training and validation labels.

import { showAttacked } from './attacked.js';
import { ClassTable } from './classes.js';
import { ConfusionMatrix } from './confusion.js';
import { count, fixed, percent, times } from './format.js';
import { ImageList } from './images.js';
import { $, ask, el, put, text } from './page.js';

const fewErrors = 24;
const splitNames = { val: 'validation', train: 'training', test: 'test' };
// A message may start with a path, which must stay as it is.
const capitalize = words => words.replace(/^(?:the|these|best|last|skipped|using) /, word => word[0].toUpperCase() + word.slice(1));
const sentence = words => `${capitalize(words)}${/(\.|DIR)$/.test(words) ? '' : '.'}`;

export class Results {
  // address is the run's URL in the API.
  constructor(address) {
    this.address = address;
    this.statuses = {}; // the server's last response for each split
    this.versions = {}; // of the validation split when each other split was evaluated
    this.polled = new Set();
    this.cellImages = new ImageList($('cell-images'));
    this.classes = new ClassTable(label => {
      this.matrix.focus(label);
      this.select({ label });
    });
    this.matrix = new ConfusionMatrix(cell => this.select(cell));
    $('split').addEventListener('change', () => {
      // Test images are evaluated only on request, because they should be looked at last.
      if (selectedSplit() === 'test') this.followValidation('test');
      this.showSplit();
    });
  }

  // refresh evaluates the validation split if its weights or images have changed, and then the other splits.
  async refresh() {
    const hasChanged = await this.poll('val');
    const { state, results } = this.statuses.val ?? {};
    if (hasChanged) {
      $('split-test').hidden = !results?.has_test;
      $('attacked').hidden = true;
      if (results?.attack && results.has_images) showAttacked(results);
    }
    if (state !== 'ready' && state !== 'failed') return;
    this.followValidation('train');
    if (this.statuses.test) this.followValidation('test');
  }

  // followValidation evaluates a split unless it has the same weights as the validation split, because that may take hours.
  followValidation(split) {
    const version = this.statuses.val?.results?.version ?? '';
    if (this.versions[split] === version || this.polled.has(split)) return;
    this.versions[split] = version;
    this.showStatus(split, { state: 'evaluating' });
    this.poll(split);
  }

  // poll follows the evaluation of a split to its end, and reports whether its status has changed. The server delays each
  // response, so no timer is needed.
  async poll(split) {
    if (this.polled.has(split)) return false;
    this.polled.add(split);
    const url = `${this.address}/results/${split}`;
    const identify = status => status?.results?.version ?? JSON.stringify(status);
    let hasChanged = false;
    for (let query = '?refresh', isBusy = true; isBusy; query = '') {
      const status = await ask(url + query).catch(error => ({ state: 'failed', error: error.message }));
      if (status.results) Object.assign(status.results, { url, noun: `${splitNames[split]} image` });
      isBusy = status.state === 'waiting' || status.state === 'evaluating';
      const mayBeUnchanged = isBusy && !status.total && this.statuses[split]?.results;
      if (mayBeUnchanged || identify(status) === identify(this.statuses[split])) continue;
      hasChanged = true;
      this.showStatus(split, status);
    }
    this.polled.delete(split);
    return hasChanged;
  }

  showStatus(split, status) {
    this.statuses[split] = status;
    if (split === selectedSplit()) this.showSplit();
    if (split !== 'test') this.showSuspects(split);
  }

  showSplit() {
    const split = selectedSplit();
    const status = this.statuses[split];
    const results = status?.results;
    $('split').hidden = status?.state === 'unavailable';
    put($('results-status'), describeStatus(split, status), (results?.warnings ?? []).map(w => el('p', { class: 'note warn' }, sentence(w))));
    for (const part of document.querySelectorAll('.needs-results')) part.hidden = !results;
    $('cell').hidden = true;
    if (!results) return;
    this.results = results;
    showFigures(results);
    this.classes.show(results);
    this.matrix.show(results, this.classes.weakest);
  }

  showSuspects(split) {
    const status = this.statuses[split];
    const box = $(`suspects-${split}`);
    if (split === 'train') $('uncertain').hidden = true;
    if (status.results) {
      $('suspects').hidden = false;
      new ImageList(box).show(status.results, {});
      if (split === 'train') showUncertain(status.results);
    } else {
      put(box, describeStatus(split, status));
    }
  }

  // select shows the images of a cell or, without a prediction, all errors of a class.
  async select(cell) {
    const name = i => el('bdi', {}, this.results.per_class[i].name);
    const outcome = cell.predicted == null ? ', predicted as another class' : [', predicted as ', name(cell.predicted)];
    put($('cell-title'), 'Labelled ', name(cell.label), outcome);
    this.matrix.mark(cell);
    $('cell').hidden = false;
    await this.cellImages.show(this.results, cell);
    $('cell-title').focus({ preventScroll: true });
    $('cell').scrollIntoView({ block: 'nearest' });
  }
}

// showUncertain lists correctly classified training images if few are misclassified, because a model can memorise wrong labels.
function showUncertain(results) {
  if (results.images - results.correct >= fewErrors || results.correct === 0) return;
  $('uncertain').hidden = false;
  new ImageList($('uncertain-images')).show(results, { correct: true });
}

const selectedSplit = () => document.querySelector('input[name=split]:checked').value;

// describeStatus says why a split has no results, or returns null if it has.
function describeStatus(split, status) {
  const images = `${splitNames[split]} images`;
  switch (status?.state) {
    case 'ready':
      return null;
    case 'unavailable':
      return el('p', { class: 'note' }, 'This page does not evaluate models. To see the confusion matrix and the misclassified images, run ',
        el('code', {}, status.command), ' on a machine that has the run and its dataset.');
    case 'failed':
      return el('p', { class: 'note bad' }, sentence(status.error));
    case 'evaluating':
      return el('p', { class: 'note' }, status.total > 0 ? `Evaluating the ${images}: ${count(status.done)} of ${count(status.total)}` : `Listing the ${images}…`);
    default:
      return el('p', { class: 'note' }, `The ${images} are waiting for another evaluation to finish…`);
  }
}

function showFigures(results) {
  const item = (name, value, detail) => el('div', {}, el('dt', {}, name), el('dd', {}, value, el('small', {}, detail)));
  put($('results-figures'),
    item('Top-1 accuracy', percent((100 * results.correct) / results.images), `${count(results.correct)} of ${times(results.images, results.noun)}`),
    item('Balanced accuracy', percent(results.balanced_accuracy), 'mean recall of the classes'),
    item('Macro F1', percent(results.macro_f1), 'mean F1 of the classes'),
    results.auc != null && item('AUC', fixed(results.auc, 3), 'mean of one-vs-rest'),
    item('Calibration error', percent(results.calibration_error), 'confidence vs. accuracy'));
  text($('results-description'), sentence(results.description));
}
