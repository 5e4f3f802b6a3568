// Where jobs run: sites are columns, and the jobs from one site to another are an arrow.
//
// Each arrow has a row of its own and is placed in percent, so nothing is measured and nothing overlaps.

import { html, nothing } from '../vendor/lit-html.js';
import { count } from '../format.js';
import { groupBy } from '../group-by.js';
import { toneOf } from '../situation.js';
import { say } from '../words.js';
import { jobLink, more } from './text.js';

const ROUTES_MAX = 10;
const NAMES_MAX = 8;

export function siteMap({ members, jobs }) {
  const placed = jobs.filter((job) => job.sites);
  const peers = groupBy(members, (member) => member.datacenter);
  // The sites that send most come first, so that most arrows point to the right.
  const sent = (site) => placed.filter((job) => job.sites[0] === site).length;
  const sites = [...peers.keys()].sort((a, b) => sent(b) - sent(a) || a.localeCompare(b));
  const routes = [...groupBy(placed, (job) => job.sites.join('\n')).values()];
  return html`
    <div class="sites">${sites.map((site) => html`<div><h3>${site}</h3><ul>${peers.get(site).map(peer)}</ul></div>`)}</div>
    ${routes.slice(0, ROUTES_MAX).map((carried) => route(sites, carried))}
    ${more(routes.slice(ROUTES_MAX).flat().length)}`;
}

const peer = ({ name, state }) =>
  html`<li class=${state}>${name} ${state === 'alive' ? nothing : `(${say(`peer.${state}`)})`}</li>`;

function route(sites, jobs) {
  const centre = (site) => ((sites.indexOf(site) + 0.5) / sites.length) * 100;
  const [from, to] = jobs[0].sites.map(centre);
  const direction = ['back', 'local', 'forth'][Math.sign(to - from) + 1];
  const rows = jobs.reduce((sum, job) => sum + job.rows_per_s, 0);
  const isStill = jobs.every((job) => job.rows_per_s === null);
  return html`<div class="route" .style=${`--left:${Math.min(from, to)}%;--width:${Math.abs(to - from)}%`}>
    ${sites.map((site) => html`<i .style=${`left:${centre(site)}%`}></i>`)}
    <p>
      ${jobs.slice(0, NAMES_MAX).map((job) => jobLink(job.name, toneOf(job)))}
      ${jobs.length > NAMES_MAX ? html`<span>${say('more', { n: jobs.length - NAMES_MAX })}</span>` : nothing}
      ${isStill ? nothing : html`<span>${say('rows_per_s', { n: count(rows) })}</span>`}
    </p>
    <span class="arrow ${direction} ${isStill ? 'still' : ''}" role="img" aria-label=${jobs[0].sites.join(' → ')}></span>
  </div>`;
}
