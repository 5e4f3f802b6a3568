// Open alerts, and what keeps alerts from reaching anybody: mutes and receivers that fail.

import { html, nothing } from '../vendor/lit-html.js';
import { clock } from '../format.js';
import { say } from '../words.js';
import { moment, prose, section } from './text.js';

/** Each request asks every peer for its receivers. */
const FRESH_MS = 15_000;
const LINES_MAX = 16;

/** Shows all that the caller may see, or only what concerns one job. */
export function alertSection(page, job) {
  const isShown = (subject) => !job || subject === job || subject === '*';
  const { incidents = [], settings = {}, receivers } = page.queries.read('alerts', FRESH_MS).data ?? {};
  const muted = incidents.filter((incident) => incident.is_muted && incident.resolved_ms === null);
  const lines = [
    (receivers ?? []).filter((receiver) => receiver.is_failing).map(failingLine),
    [...page.alerts, ...muted].filter(({ subject }) => isShown(subject)).map(incidentLine),
    Object.entries(settings).flatMap(([subject, own]) => (isShown(subject) ? muteLines(subject, own, page.now_ms) : [])),
  ].flatMap(shortened);
  return lines.length ? section('alerts.title', html`<ul class="events">${lines}</ul>`) : nothing;
}

const quietLine = (text) => html`<li class="quiet"><span>${prose(text)}</span></li>`;

const shortened = (lines) =>
  lines.length > LINES_MAX ? [...lines.slice(0, LINES_MAX), quietLine(say('more', { n: lines.length - LINES_MAX }))] : lines;

const failingLine = (receiver) => html`<li class="act"><span class="state">${say('alerts.failing', receiver)}</span></li>`;

const incidentLine = ({ opened_ms, summary, is_muted }) => html`<li>
  ${moment(new Date(opened_ms).toISOString())}
  <span>${prose(summary)}${is_muted ? html`<em>${say('alerts.muted')}</em>` : nothing}</span>
</li>`;

const muteLines = (subject, { muted_until_ms }, now) =>
  Object.entries(muted_until_ms)
    .filter(([, end]) => end > now)
    .map(([rule, end]) => quietLine(say(rule === 'all' ? 'alerts.mute_all' : 'alerts.mute', { subject, rule, clock: clock(end) })));
