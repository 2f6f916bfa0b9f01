// The results that commands have stored in a run.

import { $, ask, el, put } from './page.js';

function createRow(address, result, line) {
  const sheet = result.sheets.findIndex(s => s.name === line.name);
  const pictures = sheet < 0 ? '' : el('a', { href: `${address}/stored/${result.id}/${sheet}` }, 'Images');
  const weights = result.weights && `${result.weights} weights`;
  const conditions = [result.dataset, line.conditions, weights].filter(Boolean).join('; ');
  const warnings = (line.warnings ?? []).map(warning => el('p', { class: 'small' }, `Warning: ${warning}`));
  return el('tr', {},
    el('th', { scope: 'row' }, line.name),
    el('td', {}, line.result),
    el('td', { class: 'conditions' }, conditions, ...warnings),
    el('td', {}, pictures),
    el('td', {}, el('code', {}, result.id), result.state === 'current' ? '' : ` ${result.state}`));
}

// showStored lists the current results, and the others apart.
export async function showStored(address) {
  const listing = await ask(`${address}/stored`).catch(error => ({ results: [], problems: [error.message] }));
  const createRows = results => results.flatMap(r => r.lines.map(line => createRow(address, r, line)));
  const others = listing.results.filter(r => r.state !== 'current');

  put($('stored-rows'), ...createRows(listing.results.filter(r => r.state === 'current')));
  put($('stored-other-rows'), ...createRows(others));
  put($('stored-problems'), ...listing.problems.map(problem => el('p', { class: 'note bad' }, problem)));
  $('stored-others').hidden = others.length === 0;
  $('stored').hidden = listing.results.length + listing.problems.length === 0;
}
