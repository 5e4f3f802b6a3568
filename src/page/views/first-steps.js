// A cluster without jobs: what to do next, as commands that are right for this peer.

import { html } from '../vendor/lit-html.js';
import { say } from '../words.js';
import { commandBlock, headline, prose } from '../parts/text.js';
import { EXAMPLE_JOB, submitLink } from './submit.js';

const SECRETS = 'peer secret set orders-src \\\n  --for 10.1.0.11:3306\npeer secret set orders-dst \\\n  --for 10.2.0.21:3306';

export function firstSteps(page) {
  const self = page.members.find((member) => member.self);
  const join = `peer join --seed ${self.address} \\\n  --name NAME --datacenter SITE \\\n  --key-file cluster.key`;
  const step = (key, ...body) => html`<li><h2>${say(`first.${key}`)}</h2><p>${prose(say(`first.${key}.text`))}</p>${body}</li>`;
  return html`
    ${headline(say('first.title'), say('first.lead', self))}
    <ol class="steps">
      ${step('join', commandBlock(join))}
      ${step('write', commandBlock(EXAMPLE_JOB), commandBlock(SECRETS))}
      ${step('submit', commandBlock('peer check orders.toml\npeer submit orders.toml --wait'), submitLink(page))}
    </ol>`;
}
