// A list of a split's images with their file names, loaded a page at a time.

import { count, percent, times } from './format.js';
import { ask, el, text } from './page.js';

export class ImageList {
  constructor(box) {
    this.box = box;
  }

  // show lists the images that filter selects: an optional label and predicted class, or correct.
  show(results, filter) {
    // Each call has its own elements, so a late response cannot appear under a newer selection.
    const summary = el('p', { class: 'soft' }, 'Loading…');
    const list = el('ol', { class: 'images' });
    const more = el('button', { type: 'button', hidden: true }, 'Show more');
    this.box.replaceChildren(summary, list, more);
    const loadPage = async () => {
      more.disabled = true;
      try {
        const query = new URLSearchParams({ ...filter, version: results.version, offset: list.children.length });
        const page = await ask(`${results.url}/images?${query}`);
        list.append(...page.images.map(image => createTile(results, image)));
        text(summary, describePage(results, filter, list.children.length, page.total));
        more.hidden = list.children.length >= page.total;
      } catch (error) {
        summary.className = 'note bad';
        text(summary, error.message);
      }
      more.disabled = false;
    };
    more.addEventListener('click', loadPage);
    return loadPage();
  }
}

function describePage(results, filter, shown, total) {
  if (total === 0) return `No ${results.noun}${filter.label == null ? '' : ' of this class'} is misclassified.`;
  const noun = filter.label != null ? results.noun : `${filter.correct ? 'correctly classified' : 'misclassified'} ${results.noun}`;
  return `${shown < total ? `${count(shown)} of ` : ''}${times(total, noun)}, the least likely label first.`;
}

function createTile(results, image) {
  const name = index => el('bdi', {}, results.per_class[index].name);
  const probability = p => el('span', { class: 'soft' }, ` ${percent(100 * p, 0).replace(' ', '\u00a0')}`);
  return el('li', {},
    results.has_images && createThumbnail(`${results.url}/images/${image.id}?version=${results.version}`, image.name),
    createFileName(image.name),
    el('div', {}, el('span', { class: 'soft' }, 'label '), name(image.label), probability(image.label_probability)),
    image.predicted !== image.label && el('div', {}, el('span', { class: 'soft' }, 'predicted '), el('strong', {}, name(image.predicted)), probability(image.probability)));
}

// createFileName lets a line break after each directory.
export const createFileName = name => el('bdi', { class: 'file' }, name.split(/(?<=\/)/).flatMap(part => [part, el('wbr')]));

function createThumbnail(src, alt) {
  const thumbnail = el('img', { src, alt, width: 224, height: 224 });
  thumbnail.addEventListener('error', () => {
    thumbnail.replaceWith(el('p', { class: 'unreadable' }, 'Cannot be read. If the dataset has changed, reload the page.'));
  });
  return thumbnail;
}
