// Clean and attacked images of an adversarial run, side by side.

import { count } from './format.js';
import { createFileName } from './images.js';
import { $, ask, el, text } from './page.js';

// showAttacked attacks a sample of the validation images, and another on each click of the button.
export function showAttacked(results) {
  const [note, list, more] = [$('attacked-note'), $('attacked-images'), $('attacked-more')];
  let page = 0;
  const attackPage = async () => {
    more.disabled = true;
    note.className = 'soft';
    text(note, `Attacking images with ${results.attack}…`);
    try {
      const { images, total } = await ask(`${results.url}/attacked?version=${results.version}&page=${page}`);
      page++;
      list.append(...images.map(image => createPair(results, image)));
      text(note, `${count(list.children.length)} of the ${count(total)} correctly classified validation images, attacked with ${results.attack}. ` +
        'These are examples; mp attack measures the robust accuracy.');
      more.hidden = list.children.length >= total;
    } catch (error) {
      note.className = 'note bad';
      text(note, error.message);
    }
    more.disabled = false;
  };
  $('attacked').hidden = false;
  more.addEventListener('click', attackPage);
  attackPage();
}

function createPair(results, image) {
  const name = index => el('bdi', {}, results.per_class[index].name);
  const view = (png, title, detail) => el('figure', {},
    el('img', { src: `data:image/png;base64,${png}`, alt: `${image.name}, ${title}` }),
    el('figcaption', {}, el('span', { class: 'soft' }, title), el('br'), detail));
  const prediction = index => (index === image.label ? name(index) : el('strong', { class: 'fooled' }, name(index)));
  return el('li', {},
    el('div', { class: 'views' }, view(image.clean, 'clean', prediction(image.before)), view(image.attacked, 'attacked', prediction(image.after)),
      view(image.perturbation, 'perturbation', image.gain)),
    createFileName(image.name));
}
