// One job, from what matters most down to the details: state and advice, stages, charts, copy, tables, log, placement, history.

import { html, nothing } from '../vendor/lit-html.js';
import { cutoverActions, jobActions, mayOperate, recommendedAction } from '../actions.js';
import { clock, count, duration } from '../format.js';
import { errorOf, explain, needsOperator, outlook, since, state, toneOf } from '../situation.js';
import { paragraph, say } from '../words.js';
import { alertSection } from '../parts/alerts.js';
import { chart } from '../parts/chart.js';
import { actionButton } from '../parts/confirm.js';
import { conflictBox } from '../parts/conflict.js';
import { cutoverSteps } from '../parts/cutover.js';
import { historyList, verb } from '../parts/events.js';
import { failure } from '../parts/faults.js';
import { logSection } from '../parts/log.js';
import { mark } from '../parts/mark.js';
import { placement } from '../parts/placement.js';
import { positionFacts, stageLine } from '../parts/stages.js';
import { tablesSection } from '../parts/tables.js';
import { codeLink, headline, moment, prose, section, table } from '../parts/text.js';
import { repairAction, verificationSection } from '../parts/verification.js';
import { editLink } from './submit.js';

const SLOW_FRESH_MS = 5_000;
/** A change is named beside a trouble that began at most so long after it. A guess. */
const SUSPECT_MS = 15 * 60_000;
const TABLES_MAX = 20;
const LAG_SCALE = { format: duration, units: [1_000, 60_000, 3_600_000, 86_400_000], top: 10_000 };
const ROWS_SCALE = { format: count, units: [1], top: 10 };

/** The key of the period that the charts show. */
let period = 'hour';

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
  const actions = mayOperate(page) ? headActions(job, page) : [];
  return html`<div class="headline job-head ${toneOf(job)}">
    <h1>${mark(job)}${job.name}</h1>
    <div class="buttons">${actions.map((action) => actionButton(action, page.refresh))}${editLink(job, page)}</div>
    <p class="verdict"><span class="state">${state(job)}</span> <small>${since(job, page.now_ms)}</small></p>
    <p class="why">${prose(why)}</p>
    <p>${prose(paragraph(outlook(job, page.now_ms), suspectChange(job, events)))}</p>
    <p class="advice">${prose(advice)}</p>
  </div>`;
}

function headActions(job, page) {
  // The status recommends a verification to find the rows that differ. The page may already have its result.
  const advised = recommendedAction(job);
  const recommended = (advised?.key === 'verify' && repairAction(job, page)) || advised;
  const others = [...jobActions(job), ...cutoverActions(job, page)];
  return recommended ? [recommended, ...others.map((action) => ({ ...action, isPrimary: false }))] : others;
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
    ${switchSection(job, page)}
    ${section('job.stages', [stageLine(status, toneOf(job)), positionFacts(status)])}
    ${series ? charts(job, series, events, page) : nothing}
    ${status.copy.tables_done < status.copy.tables ? section('copy.title', copy(status.copy)) : nothing}
    ${tablesSection(job, page)}
    ${verificationSection(job, page)}
    ${logSection(job, page)}
    <div class="columns">
      ${section('job.placement', placement(status))}
      ${section('job.history', historyList({ name: job.name, events }))}
    </div>`;
}

function switchSection({ name, detail }, page) {
  const { data } = detail.switch && mayOperate(page) ? page.queries.read(`jobs/${name}/switch`) : {};
  const primary = data?.primary && html`<p class="advice">${say('switch.primary', data)}</p>`;
  return data ? section('switch.title', [primary ?? nothing, cutoverSteps(data)]) : nothing;
}

/** It stays untranslated, because people search for it. What the head of the page already says is left out. */
const rawError = ({ code, at, text, fix }, { why, advice }) => html`<div class="raw">
  <p>${codeLink(code)} ${moment(at)}</p>
  ${text === why ? nothing : html`<pre>${prose(text)}</pre>`}
  ${fix === advice ? nothing : html`<p class="quiet">${prose(fix)}</p>`}
</div>`;

function charts(job, hour, history, { draw }) {
  if (hour.day.lag_ms.every((ms) => ms === null)) return nothing;
  const series = period === 'day' ? { ...hour.day, now_ms: hour.now_ms } : hour;
  const periodButton = (key) => {
    const choose = () => {
      period = key;
      draw();
    };
    return html`<button aria-pressed=${period === key} @click=${choose}>${say(`chart.${key}`)}</button>`;
  };
  const events = history.map(({ at, by, what, changes }) => ({
    at: Date.parse(at),
    text: [by, verb(what), changes ?? job.name].join(' '),
  }));
  const shared = { series, period, events, tone: toneOf(job), draw };
  return html`<div class="groups periods">${['hour', 'day'].map(periodButton)}</div><div class="columns">
    ${chart({ ...shared, title: say('chart.lag'), values: series.lag_ms, scale: LAG_SCALE })}
    ${chart({ ...shared, title: say('chart.rows'), values: series.rows_per_s, scale: ROWS_SCALE })}
  </div>`;
}

/** Lists only the tables that are in progress. The section on tables has all of them. */
function copy({ tables_detail, tables_done, tables, rows, rows_estimate, held }) {
  const active = tables_detail.filter(({ state }) => state !== 'done' && state !== 'waiting').slice(0, TABLES_MAX);
  const totals = say('copy.totals', { tables_done, tables, rows: count(rows), estimate: count(rows_estimate) });
  return html`
    <p>${paragraph(totals, held && say('copy.held'))}</p>
    ${active.length ? table('copy', ['table', 'state', 'rows'], active.map(tableRow)) : nothing}`;
}

function tableRow({ schema, table, state, rows, rows_estimate }) {
  const hasAllRows = state === 'indexing';
  const share = hasAllRows ? 1 : rows / (rows_estimate || Infinity);
  return html`<tr class="busy">
    <th scope="row">${schema}.${table}</th>
    <td>${say(`copy.${state}`)}</td>
    <td><progress value=${share}></progress> ${count(rows)}${hasAllRows ? nothing : ` / ${count(rows_estimate)}`}</td>
  </tr>`;
}
