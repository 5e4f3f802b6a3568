// The peers by site: their state, what they run, and draining them.

import { html, nothing } from '../vendor/lit-html.js';
import { drainAction, mayAdministerCluster } from '../actions.js';
import { say } from '../words.js';
import { actionButton } from '../parts/confirm.js';
import { headline, table } from '../parts/text.js';

const COLUMNS = ['peer', 'site', 'state', 'sources', 'sinks', 'version', 'address'];

export function peersView(page) {
  const members = [...page.members].sort((a, b) => a.datacenter.localeCompare(b.datacenter) || a.name.localeCompare(b.name));
  return html`
    ${headline(say('peers.title'), say('top.seen', { peer: page.as_seen_by }))}
    ${table(
      'peers',
      mayAdministerCluster(page) ? [...COLUMNS, 'action'] : COLUMNS,
      members.map((member) => row(member, page)),
    )}`;
}

function row(member, page) {
  const isUp = member.state === 'alive' || member.state === 'draining';
  return html`<tr>
    <th scope="row">${member.name}</th>
    <td>${member.datacenter}</td>
    <td class=${member.state}>${say(`peer.${member.state}`)}</td>
    <td>${isUp ? member.tasks.source : '–'}</td>
    <td>${isUp ? member.tasks.sink : '–'}</td>
    <td>${member.version}</td>
    <td><code>${member.address}</code></td>
    ${mayAdministerCluster(page) ? html`<td>${isUp ? actionButton(drainAction(member), page.refresh) : nothing}</td>` : nothing}
  </tr>`;
}
