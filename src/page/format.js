// Numbers and times for people, in the reader's language and time zone. What is unknown is a dash, never a zero.

import { settings } from './settings.js';
import { say } from './words.js';

const TIME_UNITS = [
  ['d', 86_400_000],
  ['h', 3_600_000],
  ['min', 60_000],
  ['s', 1_000],
];
const BYTE_UNITS = ['B', 'KiB', 'MiB', 'GiB', 'TiB'];

const orDash = (format) => (value, option) => (value === null || value === undefined ? '–' : format(value, option));

/** `350 ms`, `1.9 s`, `4 min 12 s`, `34 min`. */
export const duration = orDash((ms) => {
  if (ms < 1_000) return say('unit.ms', { n: Math.max(0, Math.round(ms)) });
  if (ms < 10_000) return say('unit.s', { n: Math.round(ms / 100) / 10 });
  const [[unit, size], smaller] = TIME_UNITS.filter(([, size]) => size <= ms);
  const n = Math.floor(ms / size);
  const rest = smaller && n < 10 ? Math.floor((ms % size) / smaller[1]) : 0;
  return say(`unit.${unit}`, { n }) + (rest ? ` ${say(`unit.${smaller[0]}`, { n: rest })}` : '');
});

export const count = orDash((number) =>
  Math.round(number).toLocaleString(settings.locale, { notation: 'compact', maximumFractionDigits: 1 }),
);

export const bytes = orDash((number) => {
  const power = Math.floor(Math.log2(Math.max(number, 1)) / 10);
  return `${(number / 1024 ** power).toFixed(power ? 1 : 0)} ${BYTE_UNITS[power]}`;
});

/** A column's value. Texts have quotes, so that trailing spaces show and "NULL" is not NULL. */
export const valueText = (value) => (value === null ? 'NULL' : (JSON.stringify(value) ?? '–'));

/** `07:26` today, `11 Mar, 22:51` on another day. A `precision` of `second` adds the seconds. */
export const clock = orDash((time, precision = 'minute') => {
  const date = new Date(time);
  const day = date.toDateString() === new Date().toDateString() ? {} : { day: 'numeric', month: 'short' };
  return date.toLocaleString(settings.locale, { ...day, hour: '2-digit', minute: '2-digit', [precision]: '2-digit' });
});

/** `07:26:30`. */
export const timeOfDay = (time) => new Date(time).toLocaleTimeString(settings.locale);

/** Quotes the words for a POSIX shell, because the names of tables are chosen by the source's users. */
export const shellLine = (words) =>
  words.map((word) => (/^[\w.:/=@%+,-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`)).join(' ');
