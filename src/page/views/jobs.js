// Every job in a line, the most urgent first: what it does, from where to where, and its lag during the last hour.

import { html, nothing } from '../vendor/lit-html.js';
import { count, duration } from '../format.js';
import { state, toneOf } from '../situation.js';
import { say } from '../words.js';
import { sparkline } from '../parts/chart.js';
import { mark } from '../parts/mark.js';
import { jobLink, table } from '../parts/text.js';
import { submitLinks } from './submit.js';

const GROUPS = ['all', 'act', 'watch', 'busy', 'held', 'ok'];
const LAGS_FRESH_MS = 15_000;

const filter = { group: 'all', text: '' };

const isIn = (job, group) => group === 'all' || toneOf(job) === group;
const searchText = (job) => [job.name, job.source.peer, job.sink.peer, job.sites].join(' ').toLowerCase();

export function jobsView(page) {
  const lags = new Map(Object.entries(page.queries.read('lags', LAGS_FRESH_MS).data?.lag_ms ?? {}));
  const shown = page.jobs.filter((job) => isIn(job, filter.group) && searchText(job).includes(filter.text.trim().toLowerCase()));
  const choose = (change) => {
    Object.assign(filter, change);
    page.draw();
  };
  const groupButton = (group) => {
    const n = page.jobs.filter((job) => isIn(job, group)).length;
    return html`<button aria-pressed=${filter.group === group} ?disabled=${!n} @click=${() => choose({ group })}>
      ${say(`group.${group}`)} <b>${n}</b></button>`;
  };
  return html`
    <div class="headline toolbar">
      <h1>${say('jobs.title')}</h1>
      <div class="groups">${GROUPS.map(groupButton)}</div>
      <input id="filter" type="search" placeholder=${say('jobs.filter')} aria-label=${say('jobs.filter')}
        .value=${filter.text} @input=${(event) => choose({ text: event.target.value })}>
      ${submitLinks(page)}
    </div>
    ${table(
      'jobs',
      ['job', 'route', 'lag', 'rate'],
      shown.map((job) => row(job, lags.get(job.name) ?? [])),
    )}
    ${shown.length ? nothing : html`<p class="more">${say('jobs.none')}</p>`}`;
}

const row = (job, lags) => html`<tr class=${toneOf(job)}>
  <th scope="row">${mark(job)}${jobLink(job.name)}<small class="state">${state(job)}</small></th>
  <td>${job.sites?.join(' → ') ?? '–'}<small>${job.source.peer ? `${job.source.peer} → ${job.sink.peer}` : nothing}</small></td>
  <td>${sparkline(lags)}${duration(job.lag_ms)}</td>
  <td>${count(job.rows_per_s)}</td>
</tr>`;
