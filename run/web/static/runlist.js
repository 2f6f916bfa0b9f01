// The search and the order of the list of runs.

import { $ } from './page.js';
import { matches, SortOrder } from './sorting.js';

// lastElement shortens a dataset's or a model's path for display.
export const lastElement = path => path.split('/').findLast(Boolean) ?? path;

// modelName shortens the path of a model file. A name such as OWNER/NAME is kept.
export const modelName = model => (model.startsWith('/') ? lastElement(model) : model).replace(/\.safetensors$/, '');

// latestTraining returns the means of a run's last epoch or, during the first, of its last steps.
export const latestTraining = run => run.last_epoch ?? run.step;

// selectRuns returns a function that filters and sorts runs as the user chose. keys adds to the sort keys.
export function selectRuns(keys, onChange) {
  const order = new SortOrder($('run-head'), {
    name: r => r.name,
    dataset: r => r.dataset && lastElement(r.dataset),
    model: r => r.model && modelName(r.model),
    top1: r => r.best?.top1,
    robust: r => r.summary?.robust?.[0].top1,
    loss: r => latestTraining(r)?.loss,
    speed: r => latestTraining(r)?.images_per_second,
    started: r => (r.began ? Date.parse(r.began) : Number.MAX_SAFE_INTEGER),
    ...keys,
  }, onChange);
  $('search').addEventListener('input', onChange);
  const listFields = r => [r.name, r.dataset, r.model, r.recipe, keys.state(r), ...(r.summary?.options ?? []).map(o => o.text)];
  return runs => order.apply(runs.filter(r => matches($('search').value, listFields(r))));
}
