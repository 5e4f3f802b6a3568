// One job, from what matters most down to the details: state and advice, stages, the last hour, copy, placement, history.

import { html, nothing } from '../vendor/lit-html.js';
import { jobActions, mayOperate } from '../actions.js';
import { clock, count, duration } from '../format.js';
import { errorOf, explain, needsOperator, outlook, since, state, toneOf } from '../situation.js';
import { paragraph, say } from '../words.js';
import { alertSection } from '../parts/alerts.js';
import { chart } from '../parts/chart.js';
import { actionButton } from '../parts/confirm.js';
import { conflictBox } from '../parts/conflict.js';
import { historyList, verb } from '../parts/events.js';
import { failure } from '../parts/faults.js';
import { mark } from '../parts/mark.js';
import { placement } from '../parts/placement.js';
import { positionFacts, stageLine } from '../parts/stages.js';
import { codeLink, headline, moment, prose, section, table } from '../parts/text.js';
import { verificationSection } from '../parts/verification.js';
import { editLink } from './submit.js';

const SLOW_FRESH_MS = 5_000;
/** A change is named beside a trouble that began at most so long after it. A guess. */
const SUSPECT_MS = 15 * 60_000;
const TABLES_MAX = 200;
const TABLE_STATES = ['copying', 'resyncing', 'indexing', 'waiting', 'done'];
const LAG_SCALE = { format: duration, units: [1_000, 60_000, 3_600_000, 86_400_000], top: 10_000 };
const ROWS_SCALE = { format: count, units: [1], top: 10 };

export function jobView(page, name) {
  const line = page.jobs.find((job) => job.name === name);
  if (!line) return headline(name, say('job.unknown'));
  const { data: status, error } = page.queries.read(`jobs/${name}`);
  const events = page.queries.read(`jobs/${name}/history`, SLOW_FRESH_MS).data?.events ?? [];
  const series = page.queries.read(`jobs/${name}/series`, SLOW_FRESH_MS).data;
  const job = { ...line, detail: status ?? line.detail };
  return html`
    ${head(job, events, page)}
    ${page.isSilent ? nothing : failure(error)}
    ${job.situation === 'conflict' ? conflictBox(job, page) : nothing}
    ${alertSection(page, name)}
    ${status ? details(job, events, series, page) : nothing}`;
}

function head(job, events, page) {
  const { why, advice } = explain(job, page);
  const actions = mayOperate(page) ? jobActions(job) : [];
  return html`<div class="headline job-head ${toneOf(job)}">
    <h1>${mark(job)}${job.name}</h1>
    <div class="buttons">${actions.map((action) => actionButton(action, page.refresh))}${editLink(job, page)}</div>
    <p class="verdict"><span class="state">${state(job)}</span> <small>${since(job, page.now_ms)}</small></p>
    <p class="why">${prose(why)}</p>
    <p>${prose(paragraph(outlook(job, page.now_ms), suspectChange(job, events)))}</p>
    <p class="advice">${prose(advice)}</p>
  </div>`;
}

function suspectChange(job, events) {
  const isShortlyBefore = (at) => at <= job.since_ms && job.since_ms - at < SUSPECT_MS;
  // The link's settings decide how fast rows arrive, and never whether they fit.
  const mayBeCause = (change) => job.situation !== 'conflict' || !change.startsWith('link.');
  const event = needsOperator(job) && events.find((event) => event.changes?.some(mayBeCause) && isShortlyBefore(Date.parse(event.at)));
  return event && say('job.suspect', { who: event.by, clock: clock(event.at), change: event.changes.join(', ') });
}

function details(job, events, series, page) {
  const status = job.detail;
  const errors = status.errors.length ? status.errors : [errorOf(job)].filter(Boolean);
  const reports = errors.map((error) => rawError(error, explain(job, page)));
  return html`
    ${errors.length ? section('job.errors', reports) : nothing}
    ${section('job.stages', [stageLine(status, toneOf(job)), positionFacts(status)])}
    ${series ? charts(job, series, events, page) : nothing}
    ${status.copy.tables_done < status.copy.tables ? section('copy.title', copy(status.copy)) : nothing}
    ${verificationSection(job, page)}
    <div class="columns">
      ${section('job.placement', placement(status))}
      ${section('job.history', historyList({ name: job.name, events }))}
    </div>`;
}

/** It stays untranslated, because people search for it. What the head of the page already says is left out. */
const rawError = ({ code, at, text, fix }, { why, advice }) => html`<div class="raw">
  <p>${codeLink(code)} ${moment(at)}</p>
  ${text === why ? nothing : html`<pre>${prose(text)}</pre>`}
  ${fix === advice ? nothing : html`<p class="quiet">${prose(fix)}</p>`}
</div>`;

function charts(job, series, history, { draw }) {
  if (series.lag_ms.every((ms) => ms === null)) return nothing;
  const events = history.map(({ at, by, what, changes }) => ({
    at: Date.parse(at),
    text: [by, verb(what), changes ?? job.name].join(' '),
  }));
  const shared = { series, events, tone: toneOf(job), draw };
  return html`<div class="columns">
    ${chart({ ...shared, title: say('chart.lag'), values: series.lag_ms, scale: LAG_SCALE })}
    ${chart({ ...shared, title: say('chart.rows'), values: series.rows_per_s, scale: ROWS_SCALE })}
  </div>`;
}

function copy({ tables_detail, tables_done, tables, rows, rows_estimate, held }) {
  const sorted = [...tables_detail].sort((a, b) => TABLE_STATES.indexOf(a.state) - TABLE_STATES.indexOf(b.state));
  const totals = say('copy.totals', { tables_done, tables, rows: count(rows), estimate: count(rows_estimate) });
  return html`
    <p>${paragraph(totals, held && say('copy.held'))}</p>
    ${table('copy', ['table', 'state', 'rows'], sorted.slice(0, TABLES_MAX).map(tableRow))}
    ${tables > TABLES_MAX ? html`<p class="more">${say('more', { n: tables - TABLES_MAX })}</p>` : nothing}`;
}

function tableRow({ schema, table, state, rows, rows_estimate }) {
  const hasAllRows = state === 'done' || state === 'indexing';
  const share = hasAllRows ? 1 : rows / (rows_estimate || Infinity);
  return html`<tr class=${state === 'done' ? 'held' : 'busy'}>
    <th scope="row">${schema}.${table}</th>
    <td>${say(`copy.${state}`)}</td>
    <td><progress value=${share}></progress> ${count(rows)}${hasAllRows ? nothing : ` / ${count(rows_estimate)}`}</td>
  </tr>`;
}
