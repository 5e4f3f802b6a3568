// One side of the form for a new job: its site, and the secret, server and account with which it logs in.
//
// An admin may name any database. Other callers may only reuse the databases of a job that they can see, so only those are offered.

import { html, nothing } from '../vendor/lit-html.js';
import { shellLine } from '../format.js';
import { say } from '../words.js';
import { commandBlock } from './text.js';

/** The choice of a secret that is not in the list. */
const OTHER = 'other';
const USES = { source: 'read', target: 'write' };

const address = ({ host, port, hosts }) => hosts?.join(', ') ?? `${host.includes(':') && port ? `[${host}]` : host}${port ? `:${port}` : ''}`;

function parseAddress(text) {
  const [, host, port = 3306] = /^\[?(.*?)\]?(?::(\d+))?$/.exec(text.trim()) ?? [, ''];
  return { host, port: Number(port) };
}

/** The account that `peer init` and `peer grants --apply` create for a secret with this name. */
const usualUser = (secret, side) => (secret.endsWith(`-${side}`) ? `peer_${secret.slice(0, -side.length - 1).slice(0, 20)}_${side}` : '');

/** Returns the logins that a site offers for one side, by their labels. `jobs`, if given, limits them to those jobs' logins. */
function choices(side, site, { servers, secrets }, jobs) {
  const stored = (Object.hasOwn(secrets, site) ? secrets[site] : []).filter(({ uses }) => uses.includes(USES[side]));
  const uses = servers.flatMap((server) => server.jobs);
  const inUse = uses.filter((use) => use.login && use.side === side && use.site === site && (jobs?.includes(use.job) ?? true));
  const logins = [
    ...stored.flatMap(({ name, endpoints }) =>
      endpoints.map((endpoint) => ({ ...parseAddress(endpoint), user: usualUser(name, side), password: { secret: name } })),
    ),
    // These replace the entries above, because they also know the account and the TLS settings.
    ...inUse.map((use) => use.login),
  ];
  return new Map(logins.map((login) => [`${login.password.secret} (${address(login)})`, login]));
}

/** Completes what was `entered` for a side. The only possible site or secret needs no choosing. `login` is missing until there is one. */
export function resolveSide(side, entered, databases, page, jobs) {
  const sites = [...new Set(page.members.filter(({ state }) => state !== 'left').map((member) => member.datacenter))].sort();
  const site = entered.site ?? (sites.length === 1 ? sites[0] : '');
  const isAdmin = page.caller.role === 'admin';
  const offered = choices(side, site, databases, isAdmin ? undefined : jobs);
  const fallback = offered.size === 1 ? [...offered.keys()][0] : offered.size === 0 && isAdmin && site ? OTHER : '';
  const choice = offered.has(entered.choice) || entered.choice === OTHER ? entered.choice : fallback;
  const typed = { ...parseAddress(entered.server ?? ''), user: '', password: { secret: entered.secret?.trim() ?? '' } };
  const chosen = choice === OTHER ? typed : offered.get(choice);
  const login = chosen && { ...chosen, user: entered.user ?? chosen.user };
  const isComplete = Boolean(login && (login.host || login.hosts) && login.user && login.password.secret);
  return { side, entered, sites, site, offered, choice, login, isComplete, isAdmin, isTyped: choice === OTHER };
}

/** Returns the names of the jobs that use a side's login. */
export const jobsUsing = ({ side, login }, { servers }) =>
  servers
    .flatMap((server) => server.jobs)
    .filter((use) => use.side === side && JSON.stringify(use.login) === JSON.stringify(login))
    .map((use) => use.job);

/** `onChange` receives what is entered for the side from now on. */
export function loginFields({ side, entered, sites, site, offered, choice, login, isAdmin }, onChange) {
  const option = (current) => (value, label = value) => html`<option value=${value} .selected=${value === current}>${label}</option>`;
  const prompt = (current) => (current ? nothing : option(current)('', say('new.choose')));
  const field = (key, value, placeholder = '') => html`<label>${say(`new.${key}`)}
    <input name="${side}-${key}" autocomplete="off" autocapitalize="off" spellcheck="false" placeholder=${placeholder} .value=${value ?? ''}
      ?readonly=${!isAdmin} @input=${({ target }) => onChange({ ...entered, choice, [key]: target.value })}></label>`;
  const secretField = html`<label>${say('new.login')}
    <select name="${side}-login" @change=${({ target }) => onChange({ site, choice: target.value })}>
      ${prompt(choice)}${[...offered.keys()].map((label) => option(choice)(label))}
      ${isAdmin ? option(choice)(OTHER, say('new.other')) : nothing}
    </select></label>`;
  return html`<fieldset>
    <legend>${say(`side.${side}`)}</legend>
    <label>${say('new.site')}
      <select name="${side}-site" @change=${({ target }) => onChange({ site: target.value })}>
        ${prompt(site)}${sites.map((name) => option(site)(name))}
      </select></label>
    ${site && (offered.size || isAdmin) ? secretField : nothing}
    ${site && !offered.size && !isAdmin ? html`<p class="quiet">${say('new.no_login')}</p>` : nothing}
    ${choice === OTHER ? [field('server', entered.server, '10.1.0.11:3306'), field('secret', entered.secret)] : nothing}
    ${login ? field('user', login.user) : nothing}
    ${choice === OTHER ? [html`<p class="quiet">${say('new.store', { site })}</p>`, commandBlock(storeCommand(side, login))] : nothing}
  </fieldset>`;
}

function storeCommand(side, login) {
  const server = login.host ? address(login) : 'HOST:PORT';
  return shellLine(['peer', 'secret', 'set', login.password.secret || 'NAME', '--for', server, '--use', USES[side]]);
}
