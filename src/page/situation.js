// A job's situation in words: what it does, why, and what to do. The peer decides the situation; nothing here judges.
//
// A `job` is an entry of /v1/overview. Its `detail` is all or a part of its status, or null.

import { clock, count, duration } from './format.js';
import { paragraph, say } from './words.js';

const TONES = { copying: 'busy', starting: 'busy', paused: 'held', stopped: 'held' };

export const needsOperator = (job) => job.health !== 'ok';

/** The class that gives a job its colour: act, watch, busy, held or ok. */
export const toneOf = (job) => (needsOperator(job) ? job.health : (TONES[job.situation] ?? 'ok'));

/** The error that explains the situation, if one does. */
export const errorOf = (job) => (job.health === 'act' ? (job.cause ?? job.detail?.errors[0]) : undefined);

/** The row count of the source is an estimate, so a copy that still runs is never at 100. */
export const copiedPercent = (copy) =>
  copy?.rows_estimate ? Math.min(99, Math.floor((100 * copy.rows) / copy.rows_estimate)) : null;

/** The state in a few words, with the number that matters. */
export function state(job) {
  const time = duration(job.lag_ms);
  const percent = copiedPercent(job.detail?.copy);
  if (job.situation === 'late' && job.lag_trend) return say(job.lag_trend > 0 ? 'state.growing' : 'state.falling', { time });
  if (job.situation === 'differs' && job.comparison === 'incomplete') return say('state.uncompared');
  if (job.situation === 'copying' && percent !== null) return say('state.copied', { percent });
  if (job.situation === 'streaming' && job.caught_up) return say('state.current');
  if (job.situation === 'streaming' && job.lag_ms) return say('state.behind', { time });
  return say(`state.${job.situation}`, { time });
}

export const since = (job, now) =>
  job.since_ms && say('since', { clock: clock(job.since_ms), time: duration(now - job.since_ms) });

/** Returns `why`, `advice`, and as `evidence` the peer's own words for an error that was translated. Each may be missing. */
export function explain(job, page) {
  if (job.detail?.sink.reason_code === 'PEER1218') return { why: job.detail.reason, advice: say('do.PEER1218') };
  const error = errorOf(job);
  if (error && job.situation !== 'unplaced') {
    const why = say(`why.${error.code}`);
    return { why: why ?? error.text, evidence: why && (error.summary ?? error.text), advice: say(`do.${error.code}`) ?? error.fix };
  }
  switch (job.situation) {
    case 'late':
      return explainLag(job.detail);
    case 'copying':
      return { why: paragraph(timeLeft(job.detail?.copy, page.now_ms), explainLag(job.detail).why) };
    case 'paused':
    case 'stopped':
      return { why: explainHold(job, page.changes) };
    case 'differs':
      if (job.comparison === 'incomplete')
        return { why: say('why.uncompared', job.verify), advice: say('do.uncompared', job) };
      return {
        // The rows that `peer verify` found are not counted here.
        why: job.verify?.differences ? say('why.differs', { n: count(job.verify.differences) }) : undefined,
        advice: say('do.differs', job),
      };
    default:
      return { why: job.detail?.reason ?? job.error, advice: say(`do.${job.situation}`, job) };
  }
}

function explainLag(detail) {
  const lock = detail?.sink.waits_for;
  const slowest = detail?.stages?.slowest;
  if (lock?.holder) {
    return { why: say(lock.holder.is_certain ? 'why.lock' : 'why.lock.likely', lock.holder), advice: say('do.lock', lock) };
  }
  return slowest ? { why: say(`why.${slowest}`), advice: say(`do.${slowest}`) } : { why: detail?.reason };
}

function explainHold(job, changes) {
  const reason = job.error ?? changes.find((change) => change.job === job.name && change.command === job.desired)?.reason;
  return paragraph(job.held_by && say(`why.${job.situation}`, { who: job.held_by }), reason && `“${reason}”`);
}

const timeLeft = (copy, now) =>
  copy?.eta_ms && say('copy.left', { time: duration(copy.eta_ms), clock: clock(now + copy.eta_ms) });

/** How long the source still has what the job needs, if that is measured. */
export function binlogDeadline(job) {
  const left = job.detail?.binlog?.time_left_ms ?? null;
  return left === null ? null : say(left ? 'binlog.left' : 'binlog.purged', { time: duration(left) });
}

/** What follows from the situation: what is safe, and by when something happens. */
export function outlook(job, now) {
  const catchesUp = job.situation === 'late' && job.lag_trend < 0;
  return paragraph(
    say(`then.${job.situation}`),
    catchesUp && say('then.caught_up', { clock: clock(now - (1000 * job.lag_ms) / job.lag_trend) }),
    binlogDeadline(job),
  );
}
