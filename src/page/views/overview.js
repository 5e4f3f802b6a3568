// The first screen: which jobs need you, since when, why and what to do; then what is under way, where, and who changed what.

import { html, nothing } from '../vendor/lit-html.js';
import { duration } from '../format.js';
import { groupBy } from '../group-by.js';
import { binlogDeadline, copiedPercent, errorOf, explain, needsOperator, since, state, toneOf } from '../situation.js';
import { paragraph, say } from '../words.js';
import { alertSection } from '../parts/alerts.js';
import { auditList } from '../parts/events.js';
import { mark } from '../parts/mark.js';
import { siteMap } from '../parts/site-map.js';
import { headline, more, prose, section } from '../parts/text.js';
import { firstSteps } from './first-steps.js';
import { newJobLink } from './submit.js';

const ROWS_MAX = 16;
const CHANGES_MAX = 6;
/** So many jobs with one error share a row: a database that is down must not push everything else off the screen. */
const SHARED_FROM = 3;

// Some commands are audited with their JSON request body, which only the Changes view shows.
const withoutJson = (entry) => (entry.arguments?.startsWith('{') ? { ...entry, arguments: '' } : entry);

export function overviewView(page) {
  if (!page.jobs.length) {
    const empty = page.caller.jobs ? headline(say('first.title'), say('first.scoped', page.caller)) : firstSteps(page);
    return [alertSection(page), empty];
  }
  const rows = byError(page.jobs.filter((job) => toneOf(job) !== 'ok'));
  const allChanges = html`<p class="more"><a href="#/changes">${say('changes.all')}</a></p>`;
  return html`
    <div class="toolbar spread">${summary(page)}${newJobLink(page)}</div>
    <ul class="notable">${rows.slice(0, ROWS_MAX).map((jobs) => row(jobs, page))}</ul>
    ${more(rows.slice(ROWS_MAX).flat().length)}
    ${alertSection(page)}
    <div class="columns uneven">
      ${section('overview.map', siteMap(page))}
      ${section('changes.last', [auditList(page.changes.slice(0, CHANGES_MAX).map(withoutJson)), allChanges])}
    </div>`;
}

function summary({ jobs, members, alerts }) {
  const n = jobs.filter(needsOperator).length;
  const measured = jobs.filter((job) => job.situation === 'streaming' && (job.caught_up || job.lag_ms));
  const lags = measured.map((job) => job.lag_ms);
  const worst = Math.max(...lags);
  const dead = members.filter((member) => member.state === 'dead').map((member) => member.name);
  const lead = paragraph(
    lags.length && say(worst ? 'overview.behind' : 'overview.current', { n: lags.length, time: duration(worst) }),
    dead.length && say('overview.dead', { peers: dead.join(', ') }),
  );
  if (!n && alerts.length) return headline(say('alerts.open', { n: alerts.length }), lead);
  return headline(say(n ? 'overview.trouble' : 'overview.well', { n, all: jobs.length }), lead);
}

function byError(jobs) {
  const groups = groupBy(jobs, (job) => (job.health === 'act' ? `${job.situation} ${job.error ?? errorOf(job)?.text}` : job));
  return [...groups.values()].flatMap((group) => (group.length < SHARED_FROM ? group.map((job) => [job]) : [group]));
}

function row([job, ...others], page) {
  const { why, evidence, advice } = explain(job, page);
  const alert = page.alerts.find(({ subject }) => subject === job.name);
  const percent = job.situation === 'copying' ? copiedPercent(job.detail?.copy) : null;
  return html`<li class=${toneOf(job)}><a href="#/jobs/${job.name}">
    ${mark(job)}
    <span>
      <b>${job.name} ${others.length ? say('more', { n: others.length }) : nothing}</b> <span class="state">${state(job)}</span>
      <small>${since(job, page.now_ms)}</small>
    </span>
    <span>${prose(why || alert?.summary)}<small>${prose(evidence)}</small><small class="watch state">${binlogDeadline(job)}</small></span>
    <span class="advice">${percent === null ? prose(advice) : html`<progress max="100" value=${percent}></progress>`}</span>
  </a></li>`;
}
