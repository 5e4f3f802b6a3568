// Submitting a job: paste its text, see what the check finds and what would happen, then submit exactly that text.
//
// The text may hold a password, so it is kept in memory only.

import { html, nothing } from '../vendor/lit-html.js';
import { mayOperate, submitAction } from '../actions.js';
import { post } from '../api.js';
import { count } from '../format.js';
import { say } from '../words.js';
import { actionButton } from '../parts/confirm.js';
import { failure, faultList } from '../parts/faults.js';
import { placement } from '../parts/placement.js';
import { headline, prose, section, table } from '../parts/text.js';

export const EXAMPLE_JOB = `name = "orders"

[source]
host = "10.1.0.11"
user = "repl"
password = { secret = "orders-src" }

[[tables]]
schema = "shop"

[sink]
host = "10.2.0.21"
user = "apply"
password = { secret = "orders-dst" }`;

/** The text and what is known about it. Each edit makes a new draft, so an answer never belongs to another text. */
let draft = { text: '' };

export const submitLink = (page) =>
  mayOperate(page) ? html`<a class="button" href="#/submit">${say('submit.title')}</a>` : nothing;

export function submitView(page) {
  if (!mayOperate(page)) return headline(say('submit.title'), say('submit.forbidden'));
  const edit = (event) => {
    draft = { text: event.target.value };
    page.draw();
  };
  return html`
    ${headline(say('submit.title'), say('submit.lead'))}
    <div class="columns submit">
      <div>
        <textarea rows="22" spellcheck="false" autocomplete="off" autocapitalize="off" aria-label=${say('submit.text')}
          placeholder=${EXAMPLE_JOB} .value=${draft.text} @input=${edit}></textarea>
        <button class=${draft.plan ? '' : 'primary'} ?disabled=${draft.isPending || !draft.text.trim()} @click=${() => review(page)}>
          ${say(draft.isPending ? 'submit.checking' : 'submit.check')}</button>
      </div>
      <div aria-live="polite">
        ${draft.check ? section('submit.findings', findings(draft.check)) : nothing}
        ${draft.plan ? section('plan.title', [plan(draft.plan), submitButton(draft, page)]) : nothing}
        ${failure(draft.error)}
      </div>
    </div>`;
}

async function review({ draw }) {
  const reviewed = { text: draft.text, isPending: true };
  draft = reviewed;
  draw();
  try {
    reviewed.check = await post('check', reviewed.text);
    reviewed.plan = await post('plan', reviewed.text);
  } catch (error) {
    reviewed.error = error;
  }
  reviewed.isPending = false;
  draw();
}

function findings({ checks }) {
  const [ok, warn, fail] = ['ok', 'warn', 'fail'].map((severity) => checks.filter((check) => check.severity === severity));
  return html`<p>${say('submit.totals', { ok: ok.length, warn: warn.length, fail: fail.length })}</p>${faultList([...fail, ...warn])}`;
}

function plan(answer) {
  const row = ({ source, target, rows_estimate, where, effect }) => html`<tr>
    <td>${source}<small>${where}</small></td>
    <td>${target}<small>${effect && say(`plan.${effect}`)}</small></td>
    <td>${count(rows_estimate)}</td>
  </tr>`;
  return html`
    <p class="advice">${say(`plan.${answer.result}`, answer)}</p>
    ${answer.differences.map(({ text, note }) => html`<p><code>${text}</code><small>${prose(note)}</small></p>`)}
    ${faultList([...answer.faults, ...answer.tables_faults])}
    ${answer.tables ? table('plan', ['source', 'target', 'rows'], answer.tables.map(row)) : nothing}
    ${placement(answer)}`;
}

function submitButton({ text, check, plan }, page) {
  // What only the cluster lacks refuses no job: it waits for a peer.
  const canStart = check.checks.every(({ severity, side }) => severity !== 'fail' || side === 'cluster');
  const showJob = () => {
    draft = { text: '' };
    location.hash = `#/jobs/${plan.name}`;
    page.refresh();
  };
  const isOffered = plan.result === 'update' || (plan.result === 'create' && canStart);
  return isOffered ? actionButton(submitAction(plan, text), showJob) : nothing;
}
