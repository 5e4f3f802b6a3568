// The steps of a switch or a promotion: those that a check has found, or those that are done.

import { html, nothing } from '../vendor/lit-html.js';
import { faultList } from './faults.js';
import { prose } from './text.js';

export const cutoverSteps = ({ steps, faults }) => html`
  <ul class="cutover" lang="en">${steps.map((step) => html`<li>${prose(step)}</li>`)}</ul>
  ${faults.length ? faultList(faults) : nothing}`;
