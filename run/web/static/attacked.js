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
      if (more.onclick !== attackPage) return; // newer weights have replaced these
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
  more.onclick = attackPage;
  list.replaceChildren();
  attackPage();
}

function createPair(results, image) {
  const name = index => results.per_class[index].name;
  const draw = png => title => el('img', { src: `data:image/png;base64,${png}`, alt: `${image.name}, ${title}` });
  return createExample({ image: image.name, before: name(image.before), after: name(image.after), gain: image.gain },
    [image.clean, image.attacked, image.perturbation].map(draw));
}

// createExample shows an image before and after an attack, and their difference. Each of tiles draws one of them, given its title.
export function createExample({ image, before, after, after_8bit: rounded = after, gain }, tiles) {
  const prediction = name => el('bdi', { class: name !== before && 'fooled' }, name);
  const captions = [
    ['original', prediction(before)],
    ['adversarial', [prediction(after), ...(rounded === after ? [] : [' (in 8 bits: ', prediction(rounded), ')'])]],
    ['difference', gain],
  ];
  const views = captions.map(([title, detail], i) =>
    el('figure', {}, tiles[i](title), el('figcaption', {}, el('span', { class: 'soft' }, title), el('br'), detail)));
  return el('li', {}, el('div', { class: 'views' }, views), createFileName(image));
}
