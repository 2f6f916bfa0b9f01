// Pause, resume, drain, cancel: each asks for confirmation and says what it does.

import { $, ask, el, hasLink, me, put, root, say } from './page.js';

const verbs = {
  pause: { word: 'Pause', title: 'Pause this job?', text: 'Its workers finish the current step and wait. They keep the training state, so the job continues immediately when you resume it.' },
  resume: { word: 'Resume', title: 'Resume this job?', text: 'It continues where it stopped.' },
  drain: { word: 'Drain', title: 'Drain this job?', text: 'Its workers finish the current step, save a checkpoint, and are free for the next job. When you resume it, it continues from there.' },
  cancel: { word: 'Cancel', danger: true, title: 'Cancel this job permanently?', text: 'It cannot be resumed. Its checkpoints are kept; a new run can start from them.' },
};
const localCancel = { ...verbs.cancel, title: 'Cancel this run?', text: 'mp train exits. mp train --resume continues the run from its last checkpoint.' };

const allowed = { running: ['pause', 'drain', 'cancel'], paused: ['resume', 'cancel'], draining: ['resume', 'cancel'], queued: ['pause', 'cancel'] };

let shown = '';

// controls offers what the job's state allows, to those who may control jobs.
export async function controls(run) {
  const list = run.job && hasLink('live') && (await me()).control ? allowed[run.state] ?? [] : [];
  const key = `${run.job} ${list}`;
  if (key === shown) return;
  shown = key;
  put($('controls'), '');
  $('controls').replaceChildren(...list.map(v => {
    const button = el('button', { type: 'button', class: verbs[v].danger ? 'danger' : null }, verbs[v].word);
    button.addEventListener('click', () => steer(run, v, button));
    return button;
  }));
}

// question asks whether to do a verb; the focus is on what does nothing. Each has a dialog of its own, so that no answer is taken
// for another question's.
function question(job, v) {
  return new Promise(resolve => {
    const no = el('button', { type: 'button', id: 'confirm-no', autofocus: true }, 'Go back');
    const yes = el('button', { type: 'button', id: 'confirm-yes', class: v.danger ? 'danger' : null }, v.word);
    const dialog = el('dialog', { id: 'confirm', 'aria-labelledby': 'confirm-title', 'aria-describedby': 'confirm-text' },
      el('h2', { id: 'confirm-title' }, v.title), el('p', { id: 'confirm-text' }, `${job}: ${v.text}`), el('div', { class: 'buttons' }, no, yes));
    const answer = given => {
      dialog.close(); // gives the focus back to the button
      dialog.remove();
      resolve(given);
    };
    no.addEventListener('click', () => answer(false));
    yes.addEventListener('click', () => answer(true));
    dialog.addEventListener('cancel', e => {
      e.preventDefault();
      answer(false);
    });
    document.body.append(dialog);
    dialog.showModal();
  });
}

async function steer({ job, local }, verb, button) {
  if (!await question(job, local && verb === 'cancel' ? localCancel : verbs[verb])) return;
  button.disabled = true;
  try {
    const j = await ask(`${root}api/jobs/${encodeURIComponent(job)}/${verb}`, { method: 'POST' });
    say(`${job} is ${j.state}`);
  } catch (error) {
    say(error.message);
    $('notes').prepend(el('p', { class: 'note bad', role: 'alert' }, error.message));
  } finally {
    button.disabled = false;
  }
}
