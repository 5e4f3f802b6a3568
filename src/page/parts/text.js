// Small pieces of text and structure that all views use. Whatever a peer says becomes text nodes, never markup.

import { html, nothing } from '../vendor/lit-html.js';
import { clock } from '../format.js';
import { say } from '../words.js';

const TOAST_MS = 4_000;
let toastTimer;

/** An SQL statement with quoted names, whose backticks are part of it, or else a part in backticks. */
const CODE = /(\b(?:ALTER|CREATE|DROP|GRANT|RENAME|REVOKE|TRUNCATE)[A-Z_ ,]* `[^`]*`(?:[ .,(@]*(?:`[^`]*`|[A-Z_]+\b)\)?)*|`[^`]*`)/;

const SQL_VERB = /(?<!`)\b(?:ALTER|ANALYZE|CREATE|DELETE|DROP|GRANT|INSERT|OPTIMIZE|RENAME|REVOKE|SELECT|SET|SHOW|TRUNCATE|UPDATE|USE) /;

/** A control character in a name would act as an editing key where a command is pasted. */
const printable = (text) => text.replace(/(?![\n\t])\p{Cc}/gu, '\ufffd');

/** A text whose parts in backticks are code. Once an SQL statement has begun, all backticks stay, because they may quote a name. */
export function prose(text) {
  const safe = printable(text || '');
  const sqlAt = safe.search(SQL_VERB);
  let end = 0;
  return safe.split(CODE).map((part, at) => {
    end += part.length;
    const isMarkup = part.startsWith('`') && (sqlAt < 0 || end <= sqlAt);
    return at % 2 ? html`<code>${isMarkup ? part.slice(1, -1) : part}</code>` : part;
  });
}

export const headline = (title, lead) =>
  html`<div class="headline"><h1>${title}</h1>${lead ? html`<p>${prose(lead)}</p>` : nothing}</div>`;

export const section = (key, body) => html`<section><h2>${say(key)}</h2>${body}</section>`;

export const moment = (at) => html`<time datetime=${at} title=${at}>${clock(at)}</time>`;

export const jobLink = (name, tone = '') => html`<a class=${tone} href="#/jobs/${name}">${name}</a>`;

export const codeLink = (code) => (code ? html`<a href="#/errors/${code}">${code}</a>` : nothing);

export const more = (n) => (n > 0 ? html`<p class="more"><a href="#/jobs">${say('more', { n })}</a></p>` : nothing);

/** A table that scrolls by itself where it is too wide. `name` is its class and the prefix of its texts. */
export const table = (name, columns, rows) => html`
  <div class="scroll" tabindex="0" role="region" aria-label=${say(`${name}.title`)}><table class=${name}>
    <thead><tr>${columns.map((column) => html`<th scope="col">${say(`${name}.${column}`)}</th>`)}</tr></thead>
    <tbody>${rows}</tbody>
  </table></div>`;

export function commandBlock(command) {
  const text = printable(command);
  const copy = () => navigator.clipboard.writeText(text).then(() => toast(say('clipboard.done')));
  const button = html`<button type="button" @click=${copy}>${say('clipboard.copy')}</button>`;
  return html`<div class="command"><pre>${text}</pre>${navigator.clipboard ? button : nothing}</div>`;
}

export function toast(text) {
  const element = document.getElementById('toast');
  element.textContent = text;
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => element.replaceChildren(), TOAST_MS);
}
