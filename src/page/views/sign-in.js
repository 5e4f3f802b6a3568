// Shown while the peer does not know who asks.

import { html, nothing } from '../vendor/lit-html.js';
import { token } from '../api.js';
import { say } from '../words.js';
import { commandBlock, headline } from '../parts/text.js';

export function signInView(refresh, isChecking) {
  const signIn = (event) => {
    event.preventDefault();
    token.set(event.target.elements.token.value.trim());
    refresh();
  };
  return html`<main class="sign-in">
    ${headline(say('sign_in.title'), say('sign_in.lead'))}
    <form @submit=${signIn}>
      <label>${say('sign_in.token')}<input name="token" type="password" pattern="[ -~]+" autocomplete="current-password" required></label>
      ${token.get() && !isChecking ? html`<p class="banner" role="alert">${say('sign_in.wrong')}</p>` : nothing}
      <button class="primary" ?disabled=${isChecking}>${say('sign_in.title')}</button>
    </form>
    <p class="quiet">${say('sign_in.hint')}</p>
    ${commandBlock('peer token add NAME --role operator')}
  </main>`;
}
