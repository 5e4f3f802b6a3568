// What a peer refuses or warns of, in its own words: the thing, what was found, what was expected, and what to do.

import { html, nothing } from '../vendor/lit-html.js';
import { say } from '../words.js';
import { codeLink, prose } from './text.js';

/** Takes the faults of an error, or the findings of a check. */
export function faultList(faults) {
  const label = (fault, field) => say(field === 'found' && !fault.expected ? 'fault.problem' : `fault.${field}`);
  const row = (fault, field) => (fault[field] ? html`<dt>${label(fault, field)}</dt><dd>${prose(fault[field])}</dd>` : nothing);
  const item = (fault) => html`<li class=${fault.severity === 'warn' ? 'watch' : 'act'}>
    <b>${say(`fault.${fault.severity ?? 'fail'}`)}</b> ${codeLink(fault.code ?? fault.id)} ${prose(fault.object)}
    <dl class="facts">${['found', 'expected', 'detail', 'fix'].map((field) => row(fault, field))}</dl>
  </li>`;
  return html`<ul class="faults">${faults.map(item)}</ul>`;
}

/** Why a request failed, if it did. */
export function failure(error, unanswered = say('fault.unanswered')) {
  if (!error) return nothing;
  return html`<div role="alert">${error.faults ? faultList(error.faults) : html`<p class="banner">${unanswered}</p>`}</div>`;
}
