// Sorting of tables by a click on a column's heading, and matching of search terms.

import { el } from './page.js';

const collator = new Intl.Collator('en', { numeric: true });

// SortOrder turns each heading of head that has a data-sort attribute into a button. keys maps the attribute's values to
// functions that return a row's string or number. A heading with aria-sort is the initial order; data-first is the direction
// of a heading's first click.
export class SortOrder {
  constructor(head, keys, onChange) {
    this.head = head;
    this.keys = keys;
    for (const heading of head.querySelectorAll('[data-sort]')) {
      const button = el('button', { type: 'button', class: 'sort' }, heading.textContent);
      button.addEventListener('click', () => {
        this.select(heading);
        onChange();
      });
      heading.replaceChildren(button);
    }
  }

  select(heading) {
    const reverse = { ascending: 'descending', descending: 'ascending' };
    const direction = reverse[heading.ariaSort] ?? heading.dataset.first ?? 'ascending';
    this.head.querySelector('[aria-sort]').ariaSort = null;
    heading.ariaSort = direction;
  }

  // apply returns the rows in the selected order. Rows without a value come last in both directions.
  apply(rows) {
    const heading = this.head.querySelector('[aria-sort]');
    const key = this.keys[heading.dataset.sort];
    const sign = heading.ariaSort === 'ascending' ? 1 : -1;
    return rows.toSorted((x, y) => {
      const [a, b] = [key(x), key(y)];
      if (a == null || b == null) return (a == null) - (b == null);
      return sign * (typeof a === 'string' ? collator.compare(a, b) : a - b);
    });
  }
}

const fold = text => text.normalize().toLowerCase();

// matches reports whether every word of query occurs in one of the fields, ignoring case.
export function matches(query, fields) {
  const text = fold(fields.join('\n'));
  return fold(query).split(/\s+/).every(word => text.includes(word));
}
