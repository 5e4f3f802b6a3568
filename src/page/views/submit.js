// Submitting or editing a job: enter its text, see what the check finds and what would happen, then submit exactly that text.
//
// The text may hold a password, so it is kept in memory only.

import { html, nothing } from '../vendor/lit-html.js';
import { mayOperate } from '../actions.js';
import { say } from '../words.js';
import { failure } from '../parts/faults.js';
import { reviewButton, reviewResults, startReview } from '../parts/review.js';
import { headline } from '../parts/text.js';

const EXAMPLE_JOB = `name = "orders"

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

/**
 * The drafts by the name of the edited job, or by `NEW_JOB`. A draft has a `text`, the `version` of the job that it is based on, and
 * its `review`. Each keystroke creates a new draft, so a result never belongs to another text.
 */
const drafts = new Map();
const NEW_JOB = '';

export const newJobLink = (page) => (mayOperate(page) ? html`<a class="button" href="#/new">${say('new.title')}</a>` : nothing);

export const submitLinks = (page) =>
  mayOperate(page) ? html`${newJobLink(page)} <a class="button" href="#/submit">${say('submit.title')}</a>` : nothing;

export function openInEditor(text) {
  drafts.set(NEW_JOB, { text });
  location.hash = '#/submit';
}

export const editLink = ({ name, is_retired }, page) =>
  mayOperate(page) && !is_retired ? html`<a class="button" href="#/jobs/${name}/edit">${say('edit.link')}</a>` : nothing;

export function submitView(page) {
  if (!mayOperate(page)) return headline(say('submit.title'), say('submit.forbidden'));
  return html`${headline(say('submit.title'), say('submit.lead'))}${editor(NEW_JOB, drafts.get(NEW_JOB) ?? { text: '' }, page)}`;
}

export function editView(page, name) {
  const title = say('edit.title', { name });
  if (!mayOperate(page)) return headline(title, say('submit.forbidden'));
  const { data: current, error } = page.queries.read(`jobs/${name}/text`);
  if (!current) return html`${headline(title)}${failure(error)}`;
  const draft = drafts.get(name) ?? { text: current.text, version: current.version };
  const discard = () => {
    drafts.delete(name);
    page.draw();
  };
  const discardButton = html`<button ?disabled=${!drafts.has(name)} @click=${discard}>${say('edit.discard')}</button>`;
  return html`
    ${headline(title, say('edit.lead', draft))}
    ${draft.version === current.version ? nothing : html`<p class="banner" role="alert">${say('edit.outdated', current)}</p>`}
    ${editor(name, draft, page, discardButton)}`;
}

function editor(name, draft, page, otherButton = nothing) {
  const { text, version, review } = draft;
  const replace = (next) => {
    drafts.set(name, { version, ...next });
    page.draw();
  };
  return html`<div class="columns submit">
    <div>
      <textarea rows="22" spellcheck="false" autocomplete="off" autocapitalize="off" aria-label=${say('submit.text')}
        placeholder=${EXAMPLE_JOB} .value=${text} @input=${(event) => replace({ text: event.target.value })}></textarea>
      ${reviewButton(review, text.trim(), () => replace({ text, review: startReview(text, page.draw) }))}
      ${otherButton}
    </div>
    ${reviewResults(review, { name, version }, () => drafts.delete(name), page)}
  </div>`;
}
