// The help page of an error code, as `peer explain` prints it. Of its Markdown only headings and code are set apart.

import { html } from '../vendor/lit-html.js';
import { failure } from '../parts/faults.js';
import { headline, prose } from '../parts/text.js';

const FRESH_MS = 60_000;

export function errorView({ queries }, code) {
  const { data, error } = queries.read(`errors/${code}`, FRESH_MS);
  return data ? html`<article lang="en">${data.page.split('\n\n').map(block)}</article>` : failure(error);
}

function block(text) {
  if (text.startsWith('# ')) return headline(text.slice(2));
  if (text.startsWith('## ')) return html`<h2>${text.slice(3)}</h2>`;
  return html`<p>${prose(text.replace(/```\w*/g, '`'))}</p>`;
}
