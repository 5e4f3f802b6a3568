// The sign of a situation: a shape first and a colour second, so that it can be read without colours.

import { html, svg } from '../vendor/lit-html.js';
import { toneOf } from '../situation.js';

/** By situation, or else by tone. */
const SHAPES = {
  failed: svg`<path d="M4.6 2.6 8 6l3.4-3.4 2 2L10 8l3.4 3.4-2 2L8 10l-3.4 3.4-2-2L6 8 2.6 4.6z"/>`,
  unplaced: svg`<circle cx="8" cy="8" r="5" fill="none" stroke="currentColor" stroke-width="1.8" stroke-dasharray="3 2.2"/>`,
  act: svg`<path d="M2.5 2.5h11v11h-11z"/>`,
  watch: svg`<path d="M8 2.2 14.4 13.4H1.6z"/>`,
  busy: svg`<circle cx="8" cy="8" r="5" fill="none" stroke="currentColor" stroke-width="1.6"/><path d="M8 3a5 5 0 0 1 0 10z"/>`,
  held: svg`<path d="M4 3h2.8v10H4zM9.2 3H12v10H9.2z"/>`,
  ok: svg`<circle cx="8" cy="8" r="3.2"/>`,
};

/** The words beside it say the same, so it is hidden from screen readers. */
export function mark(job) {
  const shape = SHAPES[job.situation] ?? SHAPES[toneOf(job)];
  return html`<svg class="mark ${toneOf(job)}" viewBox="0 0 16 16" aria-hidden="true">${shape}</svg>`;
}
