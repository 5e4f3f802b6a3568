// Charts of the last hour or day: a large one with the job's events and a cursor, and one in the size of a word.
//
// Horizontal places are in percent, so a chart fits any width without being measured.

import { html, nothing, svg } from '../vendor/lit-html.js';
import { duration, timeOfDay } from '../format.js';
import { say } from '../words.js';

const MINUTE_MS = 60_000;
/** A chart of the last hour spans the first of these that holds all samples, so that a young job is more than a dot. */
const HOUR_SPANS_MS = [5, 10, 25, 60].map((minutes) => minutes * MINUTE_MS);
const DAY_MS = 24 * 60 * MINUTE_MS;
const HEIGHT = 100;

/** The moment under the pointer, which all charts show; null if there is none. */
let cursor = null;

/** An SVG path with a gap wherever a value is unknown. */
function path(values, x, y) {
  const point = (value, at) => `${(values[at - 1] ?? null) === null ? 'M' : 'L'}${x(at).toFixed(2)} ${y(value).toFixed(1)}h0`;
  return values.map((value, at) => (value === null ? '' : point(value, at))).join('');
}

/** The top of an axis: a round number of the largest unit that fits, whose half is round too. */
function axisTop(peak, units) {
  const unit = units.findLast((size) => size <= peak);
  const decade = unit * 10 ** Math.floor(Math.log10(peak / unit));
  return decade * [1, 2, 4, 6, 10].find((factor) => factor * decade >= peak);
}

/** `scale` has `format`, its `units`, and the least `top`, which lets a quiet job look quiet. */
export function chart({ title, values, scale, series: { now_ms, step_ms }, period, events, tone, draw }) {
  const span = period === 'day' ? DAY_MS : HOUR_SPANS_MS.find((ms) => ms >= values.length * step_ms);
  const top = axisTop(Math.max(scale.top, ...values), scale.units);
  const x = (time) => 100 - (100 * (now_ms - time)) / span;
  const y = (value) => HEIGHT * (1 - value / top);
  const timeAt = (at) => now_ms - (values.length - 1 - at) * step_ms;
  const shown = values[values.length - 1 - Math.round((now_ms - (cursor ?? now_ms)) / step_ms)];
  // The newest point of a day is a peak, which must not pass for the current value.
  const readout = cursor || period === 'hour' ? scale.format(shown) : nothing;
  const move = (time) => {
    cursor = time && Math.min(Math.max(time, now_ms - span), now_ms);
    draw();
  };
  const onPointer = ({ clientX, currentTarget }) => {
    const { right, width } = currentTarget.getBoundingClientRect();
    move(now_ms - (span * (right - clientX)) / width);
  };
  const onKey = ({ key }) => move((cursor ?? now_ms) + ({ ArrowLeft: -1, ArrowRight: 1 }[key] ?? 0) * (span / 60));
  const label = say(`chart.label.${period}`, { title, peak: scale.format(Math.max(...values)) });
  return html`<figure class="chart ${tone}">
    <figcaption><h2>${title}</h2><span>${cursor ? timeOfDay(cursor) : nothing} <b>${readout}</b></span></figcaption>
    <svg height=${HEIGHT} tabindex="0" role="img" aria-label=${label}
      @pointermove=${onPointer} @keydown=${onKey} @pointerleave=${() => move(null)} @blur=${() => (cursor = null)}>
      ${[0, top / 2, top].map((value) => gridLine(y(value), value ? scale.format(value) : 0))}
      ${ticks(now_ms, span).map((time) => svg`<text class="x" x="${x(time)}%" y=${HEIGHT + 16}>${timeOfDay(time).slice(0, 5)}</text>`)}
      ${events.filter(({ at }) => x(at) > 0).map(({ at, text }) => eventLine(Math.min(x(at), 100), text))}
      <svg viewBox="0 0 100 ${HEIGHT}" preserveAspectRatio="none"><path d=${path(values, (at) => x(timeAt(at)), y)} /></svg>
      ${cursor ? svg`<line class="cursor" x1="${x(cursor)}%" x2="${x(cursor)}%" y2=${HEIGHT} />` : nothing}
    </svg>
  </figure>`;
}

const gridLine = (y, label) => svg`<line x2="100%" y1=${y} y2=${y} /><text class="y" x="-8" y=${y + 4}>${label}</text>`;

const eventLine = (x, text) => svg`<g class="event"><title>${text}</title>
  <line x1="${x}%" x2="${x}%" y2=${HEIGHT} /><circle cx="${x}%" cy="-3" r="3.5" /></g>`;

/** Round local times within the span. */
function ticks(now, span) {
  const step = span === DAY_MS ? span / 6 : Math.min(span / 5, 10 * MINUTE_MS);
  const offset = new Date(now).getTimezoneOffset() * MINUTE_MS;
  return Array.from({ length: span / step }, (_, n) => (Math.floor((now - offset) / step) - n) * step + offset);
}

/** The peak lag of each minute. All jobs share one logarithmic scale from 0.1 s to an hour, so that they can be compared. */
export function sparkline(lags) {
  const x = (at) => 120 - 2 * (lags.length - 1 - at);
  const y = (ms) => 22 - 20 * Math.min(1, Math.log(Math.max(ms / 100, 1)) / Math.log(36_000));
  const peak = duration(lags.some((ms) => ms !== null) ? Math.max(...lags) : null);
  return html`<svg class="spark" width="120" height="24" role="img" aria-label=${say('chart.label.hour', { title: say('chart.lag'), peak })}>
    <line x2="120" y1="22" y2="22" /><path d=${path(lags, x, y)} />
  </svg>`;
}
