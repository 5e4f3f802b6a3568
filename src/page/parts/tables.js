// A job's tables: what the job does with each, how much it changes, and what its last comparison found. The peer filters and orders them.

import { html, nothing } from '../vendor/lit-html.js';
import { clock, count, duration } from '../format.js';
import { paragraph, say } from '../words.js';
import { prose, section, table } from './text.js';

const FRESH_MS = 3_000;
const COLUMNS = ['table', 'state', 'contract', 'inserts', 'updates', 'deletes', 'last_change', 'last_verdict'];
const VERDICT_TONES = { different: 'act', not_compared: 'watch' };

/** The job whose tables are shown, the filter, and the last answer, which stays on the page while a new filter is being answered. */
let shown = {};

const read = (name, filter, { queries }) => queries.read(`jobs/${name}/tables?filter=${encodeURIComponent(filter)}`, FRESH_MS);

/** Returns the names of the first tables that are known to differ now; undefined until the peer has answered. */
export const tablesThatDiffer = ({ name }, page) =>
  read(name, '', page)
    .data?.tables.filter(({ last_verdict }) => last_verdict?.verdict === 'different')
    .map(({ source }) => source);

export function tablesSection({ name }, page) {
  if (shown.name !== name) shown = { name, filter: '' };
  const { data, error } = read(name, shown.filter.trim(), page);
  if (error?.faults) return section('tables.title', html`<p class="quiet">${prose(error.faults[0].found)}</p>`);
  shown.list = data ?? shown.list;
  if (!shown.list) return nothing;
  const { tables, total, since_ms, now_ms } = shown.list;
  const setFilter = ({ target }) => {
    shown.filter = target.value;
    page.draw();
  };
  const note = paragraph(
    say('tables.total', { n: total, clock: clock(since_ms) }),
    total > tables.length && say('tables.omitted', { n: total - tables.length }),
  );
  return section(
    'tables.title',
    html`<input type="search" class="filter" name="tables" placeholder=${say('tables.filter')} aria-label=${say('tables.filter')}
        .value=${shown.filter} @input=${setFilter}>
      ${table('tables', COLUMNS, tables.map((entry) => row(entry, now_ms)))}
      <p class="more">${note}</p>`,
  );
}

function row({ source, target, state, contract, inserts, updates, deletes, last_change_ms, last_verdict, is_incomplete }, now) {
  const ago = (ms) => say('tables.ago', { time: duration(Math.max(1_000, Math.round((now - ms) / 1_000) * 1_000)) });
  const verdict =
    last_verdict &&
    html`<span class="state ${VERDICT_TONES[last_verdict.verdict]}">${say(`tables.${last_verdict.verdict}`)}</span>
      <small>${ago(Date.parse(last_verdict.at))}</small>`;
  return html`<tr>
    <th scope="row">${source}${target === source ? nothing : html`<small>→ ${target}</small>`}</th>
    <td class=${is_incomplete ? 'busy state' : ''}>${say(`tables.state.${state}`) ?? say(`copy.${state}`) ?? state}</td>
    <td>${say(`contract.${contract}`) ?? contract}</td>
    ${[inserts, updates, deletes].map((number) => html`<td>${count(number)}</td>`)}
    <td>${last_change_ms === null ? '–' : ago(last_change_ms)}</td>
    <td>${verdict ?? '–'}</td>
  </tr>`;
}
