// The database groups: their members, the jobs that use them, and switching a group to another primary.

import { html, nothing } from '../vendor/lit-html.js';
import { maySwitchGroup, primaryAction } from '../actions.js';
import { say } from '../words.js';
import { actionButton } from '../parts/confirm.js';
import { failure } from '../parts/faults.js';
import { headline, jobLink, table } from '../parts/text.js';

const COLUMNS = ['member', 'address', 'role'];

export function databasesView(page) {
  const { data, error } = page.queries.read('groups');
  if (!data) return failure(error);
  return html`
    ${headline(say('databases.heading'), say(data.groups.length ? 'databases.lead' : 'databases.none'))}
    ${data.groups.map((group) => groupSection(group, page))}`;
}

function groupSection(group, page) {
  const jobs = group.jobs.map((name, at) => [at ? ', ' : '', jobLink(name)]);
  return html`<section>
    <h2>${group.name}</h2>
    <p class="quiet">${jobs.length ? [say('databases.jobs'), jobs] : say('databases.unused')}</p>
    ${table(
      'databases',
      maySwitchGroup(page) ? [...COLUMNS, 'action'] : COLUMNS,
      Object.keys(group.members).map((member) => row(group, member, page)),
    )}
  </section>`;
}

function row(group, member, page) {
  const isPrimary = member === group.primary;
  const button = isPrimary ? nothing : actionButton(primaryAction(group, member), page.refresh);
  return html`<tr>
    <th scope="row">${member}</th>
    <td><code>${group.members[member]}</code></td>
    <td>${isPrimary ? html`<b>${say('databases.primary')}</b>` : say('databases.replica')}</td>
    ${maySwitchGroup(page) ? html`<td>${button}</td>` : nothing}
  </tr>`;
}
