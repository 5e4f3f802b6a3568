// The form for a new job: two logins, their test, the tables, and the review. It only writes a job file, which `browse`, `check`, `plan`
// and `submit` receive as they do from the command line.

import { html, nothing } from '../vendor/lit-html.js';
import { mayAdministerCluster, mayOperate } from '../actions.js';
import { post } from '../api.js';
import { jobFile } from '../job-file.js';
import { say } from '../words.js';
import { failure, faultList } from '../parts/faults.js';
import { jobsUsing, loginFields, resolveSide } from '../parts/login-fields.js';
import { reviewButton, reviewResults, startReview } from '../parts/review.js';
import { TablePicker } from '../parts/table-picker.js';
import { commandBlock, headline, prose, section } from '../parts/text.js';
import { openInEditor } from './submit.js';

const DATABASES_FRESH_MS = 5_000;
const JOB_NAME = /^[A-Za-z0-9][\w-]{0,63}$/;

const emptyForm = () => ({ name: '', source: {}, target: {}, keepsObjects: true });

/** What was entered, the last `picker` of tables, and the last `test` and `review`, which count only for the text that they were made for. */
let form = emptyForm();

export function newJobView(page) {
  if (!mayOperate(page)) return headline(say('new.title'), say('submit.forbidden'));
  const { data: databases, error } = page.queries.read(`databases${mayAdministerCluster(page) ? '?secrets=true' : ''}`, DATABASES_FRESH_MS);
  if (!databases) return [headline(say('new.title')), failure(error)];

  const change = (fields) => {
    Object.assign(form, fields);
    page.draw();
  };
  const source = resolveSide('source', form.source, databases, page);
  const sink = resolveSide('target', form.target, databases, page, jobsUsing(source, databases));
  const logins = jobFile({ name: '', source, sink });
  const test = form.test?.logins === logins ? form.test : undefined;
  const rules = test?.picker?.rules() ?? [];
  const hasWholeSchemas = rules.length > 0 && rules.every((rule) => !rule.table);
  const text = jobFile({ name: form.name, source, sink, rules, keepsObjects: hasWholeSchemas && form.keepsObjects });
  const review = form.review?.text === text ? form.review : undefined;
  const nameFault = findNameFault(form.name, page);
  const isTestable = form.name && !nameFault && source.isComplete && sink.isComplete;

  const objectsField = html`<label><input type="checkbox" name="objects" .checked=${form.keepsObjects}
    @change=${({ target }) => change({ keepsObjects: target.checked })}> ${say('new.objects')}</label>`;
  const connections = html`
    <label>${say('new.name')}<input name="name" autocomplete="off" autocapitalize="off" spellcheck="false" placeholder="orders"
      .value=${form.name} @input=${({ target }) => change({ name: target.value.trim() })}></label>
    ${nameFault ? html`<p class="act state" role="alert">${say(nameFault)}</p>` : nothing}
    <div class="sides">
      ${loginFields(source, (entered) => change({ source: entered }))}${loginFields(sink, (entered) => change({ target: entered }))}
    </div>
    ${databases.unreachable.length ? html`<p class="quiet">${say('new.unreachable', { peers: databases.unreachable.join(', ') })}</p>` : nothing}
    ${[source, sink].some((side) => side.isTyped) ? html`<p class="quiet">${prose(say('new.create'))}</p>` : nothing}
    <button class=${test?.picker ? '' : 'primary'} ?disabled=${!isTestable || test?.isPending}
      @click=${() => change({ test: startTest(logins, jobFile({ name: form.name, source, sink }), page.draw) })}>
      ${say(test?.isPending ? 'new.testing' : 'new.test')}</button>
    <div aria-live="polite">${test?.answer ? ['source', 'target'].map((side) => loginResult(side, test.answer[side])) : failure(test?.error)}</div>`;
  const lastStep = [
    reviewButton(review, isTestable && rules.length, () => change({ review: startReview(text, page.draw) })),
    reviewResults(review, undefined, () => (form = emptyForm()), page),
  ];
  return html`${headline(say('new.title'), say('new.lead'))}
    <div class="columns uneven submit new-job">
      <div>
        ${section('new.connections', connections)}
        ${test?.picker ? section('new.tables', [test.picker.view(page.draw), grantHint(source.login), hasWholeSchemas ? objectsField : nothing]) : nothing}
        ${test?.picker ? section('new.review', lastStep) : nothing}
      </div>
      ${section('submit.text', [
        commandBlock(text),
        html`<p class="quiet">${say('new.editor.hint')}</p><button @click=${() => openInEditor(text)}>${say('new.editor')}</button>`,
      ])}
    </div>`;
}

function grantHint({ user }) {
  const statement = `GRANT SELECT ON \`SCHEMA\`.* TO '${user.replace(/['\\]/g, '$&$&')}'@'%';`;
  return [html`<p class="quiet">${say('pick.visible', { user })}</p>`, commandBlock(statement)];
}

/** Returns the key of a text. The form never updates a job, because it knows nothing of that job's other settings. */
function findNameFault(name, { jobs }) {
  if (name && !JOB_NAME.test(name)) return 'new.name.invalid';
  return jobs.some((job) => job.name === name) ? 'new.name.taken' : undefined;
}

/** Returns the test of both logins, which fills in when the peer answers. */
function startTest(logins, text, draw) {
  const test = { logins, isPending: true };
  (async () => {
    try {
      test.answer = await post('browse', text);
      if (test.answer.source.peer) form.picker = test.picker = new TablePicker(test.answer, form.picker);
    } catch (error) {
      test.error = error;
    }
    test.isPending = false;
    draw();
  })();
  return test;
}

const loginResult = (side, { endpoint, peer, fault }) =>
  fault ? faultList([fault]) : html`<p class="connected">${say(`new.connected.${side}`, { endpoint, peer })}</p>`;
