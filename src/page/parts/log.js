// A job's recent log lines, from all peers that have any. They stay untranslated, because people search for them.

import { html, nothing } from '../vendor/lit-html.js';
import { clock } from '../format.js';
import { say } from '../words.js';
import { section } from './text.js';

const FRESH_MS = 5_000;
const TONES = { warn: 'watch', error: 'act' };

export function logSection({ name }, { queries }) {
  const { data } = queries.read(`jobs/${name}/logs`, FRESH_MS);
  if (!data) return nothing;
  const line = ({ at_us, level, peer, text }) => html`<li class=${TONES[level] ?? ''}>
    <time>${clock(at_us / 1_000, 'second')}</time> <span>${peer}</span> <span class="state">${text}</span>
  </li>`;
  const list = html`<div class="log" tabindex="0" role="log" aria-live="off" aria-label=${say('log.title')}>
    <ol lang="en">${data.lines.map(line)}</ol></div>`;
  return section('log.title', [
    data.lines.length ? list : html`<p class="quiet">${say('log.empty')}</p>`,
    data.unreachable.length ? html`<p class="more">${say('log.gaps', { peers: data.unreachable.join(', ') })}</p>` : nothing,
  ]);
}
