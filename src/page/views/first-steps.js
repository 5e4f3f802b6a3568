// A cluster without jobs: what to do next, as commands that are right for this peer.

import { html } from '../vendor/lit-html.js';
import { say } from '../words.js';
import { commandBlock, headline, prose } from '../parts/text.js';
import { submitLinks } from './submit.js';

const ACCOUNTS = [
  'peer init mysql://SOURCE/shop \\\n  mysql://TARGET/shop',
  'peer grants shop.toml --apply=source',
  'peer grants shop.toml --apply=target',
].join('\n');

export function firstSteps(page) {
  const self = page.members.find((member) => member.self);
  const join = `peer join --seed ${self.address} \\\n  --name NAME --datacenter SITE \\\n  --key-file NAME.key`;
  const step = (key, ...body) => html`<li><h2>${say(`first.${key}`)}</h2><p>${prose(say(`first.${key}.text`))}</p>${body}</li>`;
  return html`
    ${headline(say('first.title'), say('first.lead', self))}
    <ol class="steps">
      ${step('join', commandBlock('peer keygen --peer NAME'), commandBlock(join))}
      ${step('accounts', commandBlock(ACCOUNTS))}
      ${step('submit', html`<p class="buttons">${submitLinks(page)}</p>`)}
    </ol>`;
}
