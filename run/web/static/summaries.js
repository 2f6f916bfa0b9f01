// What the table over seeds knows about each run: its robust accuracy, the options that differ, and its parents.

import { dash, fixed, percent } from './format.js';
import { ask, el, repeat, root } from './page.js';

// watchSummaries calls onChange with the response of /api/table for a view, and again whenever that changes.
export function watchSummaries(view, names, onChange) {
  const query = new URLSearchParams([['view', view], ...names.map(name => ['run', name])]);
  let shown;
  return repeat(async () => {
    const response = await ask(`${root}api/table?${query}`).catch(() => null); // the page reports a lost connection and missing runs itself
    if (!response || JSON.stringify(response) === shown) return;
    shown = JSON.stringify(response);
    onChange(response);
  });
}

const describeConditions = r => [r.threat, r.attacks, `${r.weights} weights`, `images: ${r.images}`, r.evaluation].filter(Boolean).join('; ');

// summarizeSettings keeps only the settings that make a model appear more robust.
function summarizeSettings(settings) {
  if (/goal (?!untargeted)/.test(settings)) return ' (targeted)';
  return settings.includes('surrogate') ? ' (transferred)' : '';
}

// robustCell shows a run's headline with its conditions. The tooltip has all worst cases.
export function robustCell(summary) {
  const all = summary?.robust ?? [];
  if (all.length === 0) return el('td', { class: 'num robust' }, dash);

  const [first] = all;
  const title = all.flatMap(r => [`${percent(r.top1)}: ${describeConditions(r)}`, ...(r.warnings ?? [])]).join('\n');
  const attacks = first.attacks.replace(/ \(.*?\)/g, summarizeSettings);
  const more = all.length > 1 ? ` (+${all.length - 1})` : '';
  return el('td', { class: 'num robust', title },
    el('div', {}, `${fixed(first.clean_top1, 2)} / ${percent(first.top1)}`),
    first.warnings && el('div', { class: 'unreliable small' }, 'has warnings'),
    el('div', { class: 'soft small' }, `${first.threat.replace(/ at \d+ px/, '')}, ${attacks}${more}`),
    el('div', { class: 'soft small' }, `${first.images}, ${first.weights} weights`));
}

// listOptions returns a run's options as text, with the names of its parent and teacher.
export function listOptions(summary) {
  const named = (summary?.parents ?? []).filter(p => p.run && !p.path.includes('.'));
  const findParent = option => named.find(p => p.relation === (option === 'resumed-from' ? 'resume' : option));
  return (summary?.options ?? []).map(({ name, text }) => ({
    name,
    text: text.replace('another run', other => findParent(name)?.run ?? other),
  }));
}

// describeParent returns text such as "first, update 3 (resume)".
export function describeParent(p) {
  return `${p.run || 'another run'}, ${p.weights ? `${p.weights} epoch` : `update ${p.update}`} (${p.relation})`;
}
