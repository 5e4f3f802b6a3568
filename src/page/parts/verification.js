// A job's latest `verify`: its progress, the result for each table, and the button that starts or stops it.

import { html, nothing } from '../vendor/lit-html.js';
import { mayOperate, resyncAction, verifyAction } from '../actions.js';
import { clock, count, valueText } from '../format.js';
import { paragraph, say } from '../words.js';
import { actionButton } from './confirm.js';
import { failure } from './faults.js';
import { tablesThatDiffer } from './tables.js';
import { prose, section, table } from './text.js';

/** Unless a verification is running, a request may open a session on the target. */
const IDLE_FRESH_MS = 10_000;
const TABLES_MAX = 50;
const ROWS_MAX = 20;
/** The outcomes of a table with their colours, in the order in which the tables are listed. */
const TONES = {
  differs: 'act',
  definition: 'act',
  incomplete: 'watch',
  unread: 'watch',
  pending: 'busy',
  repaired: 'ok',
  sampled: 'ok',
  equal: 'ok',
};

const isRunning = (report) => Boolean(report && !report.is_done && !report.reason);

const verificationPath = ({ name }) => `jobs/${name}/verification`;
const reportedTables = (report) => report?.tables.filter((result) => result.differences > result.repaired) ?? [];

/** A report outlasts the repair of its tables. Returns those that still differ; undefined if that is not known. */
function unrepairedTables(job, report, page) {
  const differing = reportedTables(report).length ? tablesThatDiffer(job, page) : undefined;
  return differing && reportedTables(report).flatMap(({ source }) => (differing.includes(source) ? [source] : []));
}

/** Whether the job and its tables no longer have the report's differences. A dry run may never have recorded them there. */
const isRepaired = (job, report, page) =>
  report?.is_done && report.order.repair !== 'dry' && job.comparison !== 'differs' && unrepairedTables(job, report, page)?.length === 0;

/** Resynchronizes the tables whose differing rows the page lists. */
export function repairAction(job, page) {
  const report = page.queries.read(verificationPath(job), IDLE_FRESH_MS).data?.report;
  const tables = unrepairedTables(job, report, page);
  return tables?.length && !isRunning(report) ? { ...resyncAction(job, tables), isPrimary: true } : undefined;
}

/** Shows nothing for a job that cannot be verified, such as one that writes to Kafka. */
export function verificationSection(job, page) {
  if (!mayOperate(page)) return nothing;
  const path = verificationPath(job);
  const { data, error } = page.queries.read(path, IDLE_FRESH_MS);
  if (!data) return nothing;
  const { report } = data;
  if (isRunning(report)) page.queries.read(path);
  const isSuperseded = isRepaired(job, report, page);
  const body = html`<div class="verification">
    ${isSuperseded ? html`<p class="advice">${say('verify.superseded')}</p>` : nothing}
    ${report ? html`<div class=${isSuperseded ? 'stale' : ''}>${results(report, data.table_verdicts)}</div>` : html`<p>${say('verify.never')}</p>`}
    ${page.isSilent ? nothing : failure(error)}
    <p class="buttons">${actionButton(verifyAction(job, isRunning(report)), page.refresh)}</p>
  </div>`;
  return section('verify.title', body);
}

function results(report, verdicts) {
  const { order, reason } = report;
  const tables = report.tables.map((result) => ({ ...result, verdict: verdicts[result.source] }));
  const totals = {
    clock: clock(report.started_at),
    done: tables.filter((result) => result.is_done).length,
    tables: tables.length,
    rows: count(tables.reduce((sum, result) => sum + result.rows, 0)),
  };
  const summary = paragraph(
    say(reason ? 'verify.interrupted' : report.is_done ? 'verify.finished' : 'verify.running', { reason }),
    say('verify.totals', totals),
    (order.one_of > 1 || order.tables.length > 0) && say('verify.partial'),
  );
  const sorted = Object.keys(TONES).flatMap((wanted) => tables.filter((result) => outcome(result, order) === wanted));
  return html`
    <p>${prose(summary)}</p>
    ${table('verify', ['table', 'rows', 'result'], sorted.slice(0, TABLES_MAX).map((result) => tableRow(result, order)))}
    ${tables.length > TABLES_MAX ? html`<p class="more">${say('more', { n: tables.length - TABLES_MAX })}</p>` : nothing}`;
}

function outcome(result, order) {
  if (result.verdict === 'different') return result.differences > result.repaired ? 'differs' : 'definition';
  if (result.verdict !== 'equal') return result.is_done || result.left_out || result.failure ? 'incomplete' : 'pending';
  if (order.definitions_only) return 'unread';
  if (result.repaired) return 'repaired';
  return order.one_of > 1 ? 'sampled' : 'equal';
}

function tableRow(result, order) {
  const named = result.named.slice(0, ROWS_MAX);
  const unnamed = result.differences - named.reduce((sum, { rows }) => sum + rows, 0);
  const notes = [
    result.left_out ?? result.failure,
    result.unsettled && say('verify.unsettled', { n: count(result.unsettled) }),
    ...(result.definition_differences ?? []),
    ...(result.definition_notes ?? []),
    ...named.map(difference),
    unnamed > 0 && say('more', { n: count(unnamed) }),
  ];
  const verdict = say(`verify.${outcome(result, order)}`, { n: count(result.differences - result.repaired) });
  return html`<tr class=${TONES[outcome(result, order)]}>
    <th scope="row">${result.source}</th>
    <td>${count(result.rows)}</td>
    <td><span class="state">${verdict}</span>${notes.filter(Boolean).map((note) => html`<small>${note}</small>`)}</td>
  </tr>`;
}

/** The rows of a table without a key can only be counted. */
function difference({ key, kind, rows, columns = [] }) {
  const values = columns.map(({ column, source, target }) =>
    say('verify.values', { column, source: valueText(source), target: valueText(target) }),
  );
  return `${key || say('verify.keyless', { n: count(rows) })}: ${values.join('; ') || say(`verify.row.${kind}`)}`;
}
