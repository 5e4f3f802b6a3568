// What is around every view: navigation, whose view it is and how old, who is signed in, language and theme.

import { html, nothing } from '../vendor/lit-html.js';
import { token } from '../api.js';
import { duration } from '../format.js';
import { settings } from '../settings.js';
import { needsOperator } from '../situation.js';
import { say } from '../words.js';

const LOGO = html`<svg viewBox="0 0 24 16" width="24" height="16" aria-hidden="true">
  <path d="M2 0v16M22 0v16M2 5h15M22 11H7"/><path class="solid" d="M21 5l-6-3.6v7.2zM3 11l6-3.6v7.2z"/></svg>`;
const HALF_DISC = html`<svg viewBox="0 0 16 16" width="16" height="16" aria-hidden="true">
  <circle cx="8" cy="8" r="6"/><path class="solid" d="M8 2a6 6 0 0 1 0 12z"/></svg>`;

export function frame(page, content) {
  const { as_seen_by: peer, ageMs, isSilent, isOld, caller } = page;
  const warning = (isSilent || isOld) && say(isSilent ? 'top.silent' : 'top.old', { peer, time: duration(ageMs) });
  const thenDraw = (change) => () => {
    change();
    page.draw();
  };
  return html`
    <header>
      <a class="brand" href="#/">${LOGO}peer</a>
      <span class="cluster">${page.cluster}</span>
      ${navigation(page)}
      <span class="caller">${caller.name} · ${say(`role.${caller.role}`)}</span>
      <span class="connection ${isSilent ? 'act' : ''}" title=${say('top.seen', { peer })}>${peer}</span>
      ${token.get() ? html`<button @click=${signOut}>${say('top.sign_out')}</button>` : nothing}
      <button @click=${thenDraw(() => settings.toggleLocale())}>${say('top.other_language')}</button>
      <button aria-label=${say('top.theme')} @click=${thenDraw(() => settings.toggleTheme())}>${HALF_DISC}</button>
    </header>
    ${warning ? html`<p class="banner" role="alert">${warning}</p>` : nothing}
    <main tabindex="-1" class=${warning ? 'stale' : ''}>${content}</main>`;
}

function navigation({ jobs, members }) {
  const current = location.hash.split('/')[1] ?? '';
  const link = (place, key, problems = []) => html`<a href="#/${place}" aria-current=${place === current ? 'page' : nothing}>
    ${say(key)}${problems.length ? html`<b>${problems.length}</b>` : nothing}</a>`;
  return html`<nav>
    ${link('', 'overview.title')}
    ${link('jobs', 'jobs.title', jobs.filter(needsOperator))}
    ${link(
      'peers',
      'peers.title',
      members.filter((member) => member.state === 'dead'),
    )}
    ${link('databases', 'databases.title')}
    ${link('changes', 'changes.title')}
  </nav>`;
}

/** Reloading also drops all answers and a half-written job. */
function signOut() {
  token.clear();
  location.reload();
}
