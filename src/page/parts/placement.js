// Which peer runs each task of a job, which others could, and the rule that keeps each of the rest from it.

import { html } from '../vendor/lit-html.js';
import { groupBy } from '../group-by.js';
import { say } from '../words.js';
import { prose } from './text.js';

const VERDICTS = ['running', 'chosen', 'eligible', 'avoided', 'draining', 'full', 'unreachable', 'dead', 'excluded'];

/** Takes a status or a plan. */
export function placement({ placement, placement_summary = [] }) {
  return html`<div class="placement">${placement_summary.map((summary) => column(summary, placement))}</div>`;
}

function column({ task, running, chosen }, rows) {
  const [first, verdict] = running ? [running, 'running'] : [chosen, 'chosen'];
  const verdicts = rows
    .filter((row) => row.task === task)
    .map((row) => (row.peer === first ? { ...row, verdict } : row))
    .sort((a, b) => VERDICTS.indexOf(a.verdict) - VERDICTS.indexOf(b.verdict));
  const groups = groupBy(verdicts, (row) => say(`verdict.${row.verdict}`, row) ?? row.verdict);
  const group = ([words, peers]) =>
    html`<dt class=${peers[0].verdict}>${peers.map((row) => row.peer).join(', ')}</dt><dd>${prose(words)}</dd>`;
  return html`<div><h3>${say(`task.${task}`)}</h3><dl>${[...groups].map(group)}</dl></div>`;
}
