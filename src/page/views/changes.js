// Who changed what, or was refused: the audit of all peers.

import { say } from '../words.js';
import { auditList } from '../parts/events.js';
import { failure } from '../parts/faults.js';
import { headline } from '../parts/text.js';

/** For each request the peer asks all others. */
const FRESH_MS = 10_000;

export function changesView({ queries }) {
  const { data, error } = queries.read('audit?limit=200', FRESH_MS);
  const gaps = data?.silent.length && say('changes.gaps', { peers: data.silent.join(', ') });
  return [headline(say('changes.title'), gaps), failure(error), data && auditList([...data.entries].reverse())];
}
