// Updates that keep the elements in place, so that a click, the focus and a selection outlast them.

// patch gives the parent the content of children. An element is reused if it has the same data-key, or without one the same
// position, so listeners must be on the parent.
export function patch(parent, children) {
  const keyed = new Map([...parent.children].map(child => [child.dataset.key, child]));
  const present = [...parent.childNodes];
  const wanted = children.map((fresh, i) => {
    const key = fresh.dataset?.key;
    const old = key === undefined ? present[i] : keyed.get(key);
    const isReusable = old?.nodeName === fresh.nodeName && old.dataset?.key === key;
    return isReusable ? update(old, fresh) : fresh;
  });

  const focused = document.activeElement;
  for (const node of new Set(present).difference(new Set(wanted))) node.remove();
  let next = parent.firstChild;
  for (const node of wanted) {
    if (node === next) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
  if (focused !== document.activeElement) focused.focus({ preventScroll: true });
}

function update(old, fresh) {
  if (old.isEqualNode(fresh)) return old;
  if (old.nodeType === Node.TEXT_NODE) return Object.assign(old, { data: fresh.data });
  for (const name of old.getAttributeNames()) if (!fresh.hasAttribute(name)) old.removeAttribute(name);
  for (const { name, value } of fresh.attributes) old.setAttribute(name, value);
  patch(old, [...fresh.childNodes]);
  return old;
}
