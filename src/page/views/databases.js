// The servers that jobs use. Then the database groups: their members, the jobs that use them, and switching a group to another primary.

import { html, nothing } from '../vendor/lit-html.js';
import { maySwitchGroup, primaryAction } from '../actions.js';
import { say } from '../words.js';
import { actionButton } from '../parts/confirm.js';
import { failure } from '../parts/faults.js';
import { headline, jobLink, prose, section, table } from '../parts/text.js';

const COLUMNS = ['member', 'address', 'role'];
const SERVERS_FRESH_MS = 5_000;

const jobLinks = (names) => (names.length ? names.map((name, at) => [at ? ', ' : '', jobLink(name)]) : '–');

export function databasesView(page) {
  const groups = page.queries.read('groups');
  const { data, error } = page.queries.read('databases', SERVERS_FRESH_MS);
  if (!data || !groups.data) return failure(error ?? groups.error);
  return html`
    ${headline(say('databases.title'), say(data.servers.length ? 'servers.lead' : 'servers.none'))}
    ${data.servers.length ? table('servers', ['server', 'site', 'sources', 'targets'], data.servers.map(serverRow)) : nothing}
    ${section('databases.heading', html`<p class="quiet">${prose(say(groups.data.groups.length ? 'databases.lead' : 'databases.none'))}</p>`)}
    ${groups.data.groups.map((group) => groupSection(group, page))}`;
}

function serverRow({ address, kind, jobs }) {
  const sites = [...new Set(jobs.map((use) => use.site).filter(Boolean))];
  const links = (side) => jobLinks(jobs.filter((use) => use.side === side).map((use) => use.job));
  return html`<tr>
    <th scope="row">${address}<small>${kind === 'kafka' ? 'Kafka' : 'MySQL'}</small></th>
    <td>${sites.join(', ') || '–'}</td><td>${links('source')}</td><td>${links('target')}</td>
  </tr>`;
}

function groupSection(group, page) {
  return html`<section>
    <h3>${group.name}</h3>
    <p class="quiet">${group.jobs.length ? [say('databases.jobs'), jobLinks(group.jobs)] : say('databases.unused')}</p>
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
