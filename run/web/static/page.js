// What every page needs: elements, questions to the server with a token where it asks for one, what a screen reader is told,
// and a stream that comes back by itself.

// el makes an element: attributes by name, text and other elements as children. Nothing is ever parsed as HTML.
export function el(name, attributes = {}, ...children) {
  return fill(document.createElement(name), attributes, children);
}

// svg is el for drawings.
export function svg(name, attributes = {}, ...children) {
  return fill(document.createElementNS('http://www.w3.org/2000/svg', name), attributes, children);
}

function fill(e, attributes, children) {
  for (const [k, v] of Object.entries(attributes)) {
    if (v === true) e.setAttribute(k, '');
    else if (v !== false && v != null) e.setAttribute(k, v);
  }
  e.append(...children.flat().filter(c => c != null && c !== false));
  return e;
}

// root is the path under which the page is served: behind a proxy it is not /.
export const root = new URL('..', import.meta.url).pathname;

export const $ = id => document.getElementById(id);

// put replaces what is in an element, if it is something else: focus, selections and screen readers stay in peace.
export function put(e, ...children) {
  const fresh = el('div', {}, ...children);
  if (fresh.innerHTML !== e.innerHTML) e.replaceChildren(...fresh.childNodes);
}

export function text(e, words) {
  if (e.textContent !== words) e.textContent = words;
}

// say tells a screen reader, when it has nothing else to say.
let saying;
export function say(words) {
  clearTimeout(saying);
  saying = setTimeout(() => text($('say'), words), 150);
}

// notes are what is wrong or worth knowing, above everything else.
export function notes(list) {
  put($('notes'), list.map(n => el('p', { class: `note ${n.kind ?? ''}` }, n.text)));
}

// ask gets or posts something. Errors carry the server's own sentence.
export async function ask(path, options = {}) {
  const answer = await fetch(path, { headers: { Accept: 'application/json' }, ...options }).catch(() => {
    throw new Error('mp does not answer; if it has exited, mp ui RUN serves this page');
  });
  const body = await answer.json().catch(() => ({}));
  if (answer.status === 401) {
    await login();
    return ask(path, options);
  }
  if (!answer.ok) throw Object.assign(new Error(body.error ?? `the server returned HTTP ${answer.status}`), { status: answer.status });
  return body;
}

const refreshMilliseconds = 2000; // no event announces a stored result
const idleFactor = 10; // polling must not take the CPU from training

// repeat awaits refresh, and then calls it again and again while the page is visible.
export async function repeat(refresh, isFirst = true) {
  const start = performance.now();
  if (isFirst || !document.hidden) await refresh();
  setTimeout(repeat, Math.max(refreshMilliseconds, idleFactor * (performance.now() - start)), refresh, false);
}

// login asks for a token until it is a right one.
let asking;
function login() {
  asking ??= new Promise(resolve => {
    const word = el('input', { type: 'password', name: 'token', autocomplete: 'current-password', required: true });
    const wrong = el('p', { role: 'alert' });
    const form = el('form', {}, el('h2', {}, 'Token'), el('p', {}, 'Enter the token in the URL that mp printed. If mp has a secret, you can also enter that, or a token from mp token --role client (or viewer).'),
      el('label', {}, 'Token', word), wrong, el('div', { class: 'buttons' }, el('button', { type: 'submit' }, 'Open')));
    const dialog = el('dialog', { 'aria-label': 'Token' }, form);
    dialog.addEventListener('cancel', e => e.preventDefault());
    form.addEventListener('submit', async e => {
      e.preventDefault();
      try {
        const answer = await fetch(`${root}api/login`, { method: 'POST', body: new URLSearchParams({ token: word.value }) });
        if (!answer.ok) throw new Error((await answer.json()).error);
        dialog.close();
        dialog.remove();
        asking = visitor = undefined;
        resolve();
      } catch (error) {
        text(wrong, error.message);
        word.select();
      }
    });
    document.body.append(dialog);
    dialog.showModal();
  });
  return asking;
}

// link shows whether the page is up to date.
export function link(state, words) {
  $('link').className = `link ${state}`;
  text($('link'), words);
}

export const hasLink = state => $('link').classList.contains(state);

// follow listens to a stream and comes back after every break: where it was, by the id of the last event. address(id) is where;
// on names what to do by the event's name; back is called when the server returned HTTP again.
export function follow(address, on, back = () => {}) {
  let source, last = '', ended = false, retry;
  const lost = (words, kind = 'lost') => {
    source.close();
    link(kind, words);
    clearTimeout(retry);
    retry = setTimeout(again, 1500);
  };
  // again asks first: a stream cannot say that a token is wanted.
  const again = async () => {
    try {
      await ask(`${root}api/runs`);
      back();
      open();
    } catch {
      retry = setTimeout(again, 2500);
    }
  };
  const open = () => {
    ended = false;
    source?.close();
    source = new EventSource(address(last));
    source.onopen = () => link('live', 'live');
    source.onerror = () => { if (!ended) lost('connection lost, reconnecting'); };
    source.addEventListener('end', () => {
      ended = true;
      lost('mp has exited; showing the last known state', 'ended');
    });
    for (const [name, f] of Object.entries(on)) {
      source.addEventListener(name, e => {
        if (e.lastEventId) last = e.lastEventId;
        f(JSON.parse(e.data));
      });
    }
  };
  open();
  addEventListener('pagehide', () => source.close());
  addEventListener('pageshow', event => { if (event.persisted) open(); }); // restored by the Back button
  return { restart(id) { last = id; open(); } };
}

// meter is a small bar.
export function meter(share, { width = 90, slow = false } = {}) {
  const w = Math.max(0, Math.min(1, share || 0)) * (width - 2);
  return svg('svg', { width, height: 10, viewBox: `0 0 ${width} 10`, 'aria-hidden': 'true' },
    svg('rect', { class: 'ground', x: 0.5, y: 0.5, width: width - 1, height: 9, rx: 4.5 }),
    svg('rect', { class: slow ? 'value slow' : 'value', x: 1, y: 1, width: w, height: 8, rx: 4 }));
}

export const stateWords = {
  running: 'training', queued: 'queued', paused: 'paused', draining: 'saving', copying: 'copying', done: 'done', failed: 'failed', cancelled: 'cancelled',
  stopped: 'stopped', unknown: 'not started', '': 'not started',
};

export const pill = state => el('span', { class: `pill ${state}` }, stateWords[state] ?? state);

// me is who looks at the page, and what they may do.
let visitor;
export const me = () => visitor ??= ask(`${root}api/me`);

export async function foot(version, folder) {
  const words = `mp${version ? ` ${version}` : ''}${folder ? `; runs directory: ${folder}` : ''}.`;
  const who = await me();
  if ($('foot').textContent.startsWith(words)) return;
  const leave = el('button', { type: 'button', id: 'logout' }, 'Log out');
  leave.addEventListener('click', async () => {
    await ask(`${root}api/logout`, { method: 'POST' });
    location.assign(root);
  });
  $('foot').replaceChildren(words, ...(who.session ? [` Logged in as ${who.name}. `, leave] : []));
}
