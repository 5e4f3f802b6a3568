// The way from source to target, with what waits in front of each stage. Of a job that stands still: where it stands.

import { html, nothing } from '../vendor/lit-html.js';
import { bytes, count, duration } from '../format.js';
import { say } from '../words.js';

const STAGE_OF = { source: 'read', rate_limit: 'send', link: 'send', target: 'apply', target_disk: 'apply' };

export function stageLine({ source, sink, stages }, tone) {
  const stop = (key, place) => html`<li class="stop"><b>${say(key)}</b> <span>${place ?? '–'}</span></li>`;
  return html`<ol class="stages ${stages ? 'measured' : ''}">
    ${stop('side.source', source.endpoint)}${stage('read', stages, tone)}
    ${stop('task.source', source.peer)}${stage('send', stages, tone)}
    ${stop('task.sink', sink.peer)}${stage('apply', stages, tone)}
    ${stop('side.target', sink.endpoint)}
  </ol>`;
}

function stage(key, stages, tone) {
  const isSlowest = STAGE_OF[stages?.slowest] === key;
  return html`<li class="stage ${isSlowest ? `slowest ${tone}` : ''}">
    <span>${say(`stage.${key}`)} ${isSlowest ? html`<b>${say('stage.slowest')}</b>` : nothing}</span>
    <span class="arrow forth ${stages ? '' : 'still'}"></span>
    ${stages ? backlog(stages[key]).map((line) => html`<span>${line}</span>`) : nothing}
  </li>`;
}

function backlog(stage) {
  const lines = [
    stage.transactions && say('stage.transactions', { n: count(stage.transactions) }),
    stage.bytes && say('stage.bytes', { bytes: bytes(stage.bytes) }),
    stage.wait_percent && say('stage.saturated', stage),
  ].filter(Boolean);
  return lines.length ? lines : [say('stage.empty')];
}

export function positionFacts({ position, sink, row_by_row = [] }) {
  const fact = (key, value) => (value ? html`<dt>${say(key)}</dt><dd><code>${value}</code></dd>` : nothing);
  return html`<dl class="facts">
    ${fact('fact.binlog', position.binlog_file && `${position.binlog_file}:${position.binlog_pos}`)}
    ${fact('fact.gtids', position.applied)}
    ${fact('fact.work', sink.now && `${sink.now.what} (${duration(sink.now.for_ms)})`)}
    ${row_by_row.map(({ schema, table, why }) => fact('fact.row_by_row', `${schema}.${table}: ${why}`))}
  </dl>`;
}
