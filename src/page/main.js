// The page: chooses a view by the address and draws all of it from the last answers. Views are functions that return a template.
//
// Drawing is what asks the peer (queries.js). A hidden tab asks only for its title, and less often.

import { html, nothing, render } from './vendor/lit-html.js';
import { Queries } from './queries.js';
import { settings } from './settings.js';
import { needsOperator } from './situation.js';
import { failure } from './parts/faults.js';
import { changesView } from './views/changes.js';
import { databasesView } from './views/databases.js';
import { errorView } from './views/error.js';
import { frame } from './views/frame.js';
import { jobView } from './views/job.js';
import { jobsView } from './views/jobs.js';
import { newJobView } from './views/new-job.js';
import { overviewView } from './views/overview.js';
import { peersView } from './views/peers.js';
import { signInView } from './views/sign-in.js';
import { editView, submitView } from './views/submit.js';

const POLL_MS = 2_000;
const HIDDEN_POLL_MS = 30_000;
/** An older answer is marked as old, as after a tab was hidden or a laptop slept. */
const CURRENT_MS = 6_000;
const ROUTES = [
  [/^#\/jobs\/([\w-]+)$/, jobView],
  [/^#\/jobs\/([\w-]+)\/edit$/, editView],
  [/^#\/jobs$/, jobsView],
  [/^#\/peers$/, peersView],
  [/^#\/databases$/, databasesView],
  [/^#\/changes$/, changesView],
  [/^#\/new$/, newJobView],
  [/^#\/submit$/, submitView],
  [/^#\/errors\/(PEER\d+)$/, errorView],
  [/^/, overviewView],
];

const queries = new Queries(draw);
let isSignedOut = false;

function refresh() {
  queries.invalidate();
  draw();
}

function readOverview() {
  const freshMs = document.hidden ? HIDDEN_POLL_MS : undefined;
  // A wrong token is not tried again by itself: each try stands in the audit.
  const overview = queries.read('overview', isSignedOut ? Number.MAX_VALUE : freshMs);
  isSignedOut = Boolean(overview.error?.needsToken);
  return overview;
}

function route() {
  const [pattern, view] = ROUTES.find(([pattern]) => pattern.test(location.hash));
  return { view, name: pattern.exec(location.hash)[1] };
}

function title({ data, error }) {
  if (!data) return 'peer';
  const problems = error ? '?' : data.jobs.filter(needsOperator).length || data.alerts.length;
  return `${problems ? `(${problems}) ` : ''}${route().name ?? data.cluster} · peer`;
}

function content({ data, error, receivedAt, isPending }) {
  if (isSignedOut) return signInView(refresh, isPending);
  if (!data) return error ? html`<main class="headline">${failure(error)}</main>` : nothing;

  const ageMs = Date.now() - receivedAt;
  const page = { ...data, queries, draw, refresh, ageMs, isSilent: Boolean(error), isOld: ageMs > CURRENT_MS };
  const { view, name } = route();
  return frame(page, view(page, name));
}

function draw() {
  const overview = readOverview();
  document.title = title(overview);
  if (document.hidden) return queries.sweep();
  document.documentElement.lang = settings.locale;
  document.documentElement.dataset.theme = settings.theme;
  render(content(overview), document.getElementById('page'));
  queries.sweep();
}

addEventListener('hashchange', () => {
  draw();
  scrollTo(0, 0);
  document.querySelector('main')?.focus({ preventScroll: true });
});
addEventListener('keydown', (event) => {
  if (event.key !== '/' || event.ctrlKey || event.metaKey || event.target.closest('input, select, textarea, dialog')) return;
  event.preventDefault();
  history.pushState(null, '', '#/jobs');
  draw();
  document.getElementById('filter')?.focus();
});
addEventListener('visibilitychange', draw);
setInterval(draw, POLL_MS);
draw();
