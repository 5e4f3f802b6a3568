// Lists of who did what: entries of the audit, and the history of one job.

import { html, nothing } from '../vendor/lit-html.js';
import { say } from '../words.js';
import { jobLink, moment, prose } from './text.js';

export const verb = (command) => say(`did.${command}`) ?? say('did.other', { command });

const item = (at, who, what, notes) => html`<li>
  ${moment(at)}<span><b>${who}</b> ${what}${notes.filter(Boolean).map((note) => html`<small>${prose(note)}</small>`)}</span>
</li>`;

export function auditList(entries) {
  if (!entries.length) return html`<p class="quiet">${say('changes.none')}</p>`;
  const line = (entry) => {
    const did = entry.refused ? say('did.refused', entry) : verb(entry.command);
    const what = html`${did} ${entry.job ? jobLink(entry.job) : entry.arguments}`;
    const notes = [entry.job && entry.arguments, entry.reason && `“${entry.reason}”`, entry.refused];
    return item(entry.at, entry.who || entry.from, what, notes);
  };
  return html`<ol class="events">${entries.map(line)}</ol>`;
}

export function historyList({ name, events }) {
  const line = (event) => {
    const version = event.kept ? html`<em>${say(event.in_force ? 'history.in_force' : 'history.version', event)}</em>` : nothing;
    return item(event.at, event.by, html`${verb(event.what)} ${name} ${version}`, event.changes ?? [event.note]);
  };
  return html`<ol class="events">${events.map(line)}</ol>`;
}
