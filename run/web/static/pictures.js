// Pictures made during training, the newest of each kind, with a slider back in time.

import { $, el, put, text } from './page.js';
import { count } from './format.js';

const titles = {
  'Image/Org_Image': 'Augmented training images',
  'Image/Image_Atten': 'Saliency: pixels that influence the prediction',
  'Image/Adv_Image': 'Adversarial pairs: clean and attacked',
};

const kinds = new Map(); // by tag: {list, at, image, caption, slider, label}

export function showPictures(run, address) {
  const box = $('pictures');
  box.parentElement.hidden = run.pictures.length === 0;
  const tags = [...new Set(run.pictures.map(p => p.tag))].sort((a, b) => order(a) - order(b) || a.localeCompare(b));
  for (const tag of tags) {
    let k = kinds.get(tag);
    if (!k) kinds.set(tag, k = figure(box, tag, address));
    const newest = k.at === k.list.length - 1;
    k.list = run.pictures.filter(p => p.tag === tag);
    if (newest || k.at >= k.list.length) k.at = k.list.length - 1;
    turn(k);
  }
}

function order(tag) {
  const i = Object.keys(titles).indexOf(tag);
  return i < 0 ? 99 : i;
}

function figure(box, tag, address) {
  const k = { list: [], at: -1, address };
  k.image = el('img', { alt: '' });
  k.open = el('a', {}, k.image);
  k.caption = el('figcaption', {});
  k.slider = el('input', { type: 'range', min: 0, step: 1 });
  k.when = el('span', {});
  k.label = el('label', {}, k.when, k.slider);
  k.slider.addEventListener('input', () => {
    k.at = +k.slider.value;
    turn(k);
  });
  box.append(el('figure', {}, el('h3', {}, titles[tag] ?? tag), k.open, k.caption, k.label));
  return k;
}

function turn(k) {
  const p = k.list[k.at];
  const source = `${k.address}/pictures/${encodeURIComponent(p.file.split('/').pop())}`;
  if (k.image.getAttribute('src') !== source) {
    k.image.src = source;
    k.open.href = source;
  }
  k.image.alt = p.caption || `Image at update ${p.update}`;
  text(k.caption, p.caption?.replace(/^epoch \d+, update \d+: /, '')); // the slider's label has both
  text(k.when, `Epoch ${count(p.epoch)}, update ${count(p.update)}; ${k.at + 1} of ${k.list.length}`);
  k.slider.max = k.list.length - 1;
  k.slider.value = k.at;
  k.slider.setAttribute('aria-valuetext', `update ${p.update}`);
  k.label.querySelector('input').hidden = k.list.length < 2;
}
