// The row at which a job stands: what the source had and has, beside what the target has, and the ways to go on.

import { html, nothing } from '../vendor/lit-html.js';
import { conflictActions, mayOperate } from '../actions.js';
import { valueText } from '../format.js';
import { say } from '../words.js';
import { actionButton } from './confirm.js';
import { failure } from './faults.js';
import { prose, table } from './text.js';

/** Each request opens a session on the target. */
const FRESH_MS = 10_000;

export function conflictBox(job, page) {
  if (!mayOperate(page)) return html`<p class="quiet">${say('conflict.hidden')}</p>`;
  const { data, error } = page.queries.read(`jobs/${job.name}/conflicts`, FRESH_MS);
  // The answer may be older than the conflict at which the job stands now. It lists the newest conflict first, but the
  // job's error names the oldest one of the transaction.
  const conflict = data?.conflicts.findLast(({ decision, gtid }) => decision === 'paused' && gtid === (job.cause.gtid ?? ''));
  if (!conflict) return failure(error);
  const subject = { ...conflict, operation: conflict.operation.toUpperCase() };
  return html`<section class="conflict-box">
    <h2>${say('conflict.title')}</h2>
    <p>${say('conflict.subject', subject)} ${prose(say(`conflict.${conflict.kind}`))}</p>
    ${table('conflict', ['column', 'before', 'after', 'found'], rows(conflict))}
    <p class="quiet">${say(conflict.gtid ? 'conflict.hint' : 'conflict.hint.copy')}</p>
    <p class="buttons">${conflictActions(job, conflict.gtid).map((action) => actionButton(action, page.refresh))}</p>
  </section>`;
}

function rows({ before, after, found: [found] }) {
  return Object.keys({ ...before, ...after, ...found }).map((column) => {
    const [old, next, target] = [before, after, found].map((row) => valueText(row?.[column]));
    return html`<tr>
      <th scope="row">${column}</th>
      <td>${old}</td>
      <td class=${next === old ? nothing : 'changed'}>${next}</td>
      <td class=${target === (before ? old : next) ? nothing : 'differs'}>${target}</td>
    </tr>`;
  });
}
