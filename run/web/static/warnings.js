// Warnings about figures, and those of a run's log that concern its learning. The Cluster tab lists all events.

import { $, el, put } from './page.js';

const otherTopics = new Set([
  'allreduce', 'devices', 'drain', 'fault', 'job', 'join', 'leader', 'leave', 'probe', 'process', 'quarantine', 'revoke', 'slow', 'standby', 'view',
  'overfitting', // has its own card
]);

// showWarnings shows the latest warning of each topic.
export function showWarnings(run) {
  const warnings = run.story.map(event => event.story).filter(message => message?.warning && !otherTopics.has(message.topic));
  const latest = new Map(warnings.map(message => [message.topic, message]));
  put($('warnings'), [...latest.values()].map(message => el('p', { class: 'note warn' }, [message.text, message.advice].filter(Boolean).join('; '))));
}

// createWarnings returns a paragraph for each warning about a figure.
export const createWarnings = (warnings = []) => warnings.map(warning => el('p', { class: 'note warn small' }, `Warning: ${warning}`));
