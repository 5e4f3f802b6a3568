// The button of an action (actions.js), and the dialog behind it: what will happen, why, and the commands that do the same.

import { html, nothing, render } from '../vendor/lit-html.js';
import { post } from '../api.js';
import { say } from '../words.js';
import { cutoverSteps } from './cutover.js';
import { failure } from './faults.js';
import { commandBlock, prose, toast } from './text.js';

export function actionButton(action, onDone) {
  const open = () => new Confirmation(action, onDone).open();
  return html`<button class=${action.isPrimary ? 'primary' : ''} @click=${open}>${say(`act.${action.key}`)}</button>`;
}

class Confirmation {
  #dialog = document.createElement('dialog');
  #action;
  #onDone;
  /** The steps that are still to do: a second try does not repeat one that succeeded. */
  #steps;
  #typedName = '';
  #isSending = false;
  #error;
  /** The answer to the action's `check`. */
  #checked;

  constructor(action, onDone) {
    this.#action = action;
    this.#onDone = onDone;
    this.#steps = [...action.steps];
  }

  open() {
    this.#dialog.setAttribute('aria-labelledby', 'question');
    this.#dialog.onclose = () => this.#dialog.remove();
    this.#dialog.oncancel = () => !this.#isSending;
    this.#draw();
    document.body.append(this.#dialog);
    this.#dialog.showModal();
    if (this.#action.check) this.#check();
  }

  async #check() {
    const { path, body } = this.#action.check;
    this.#checked = await post(path, body).catch(({ faults }) => ({ steps: [], faults: faults ?? [{ found: say('fault.unanswered') }] }));
    this.#draw();
  }

  #send = async (event) => {
    event.preventDefault();
    const reason = event.target.elements.reason?.value.trim();
    this.#isSending = true;
    this.#draw();
    try {
      for (const { path, body } of [...this.#steps]) {
        await post(path, body?.(reason), reason);
        this.#steps.shift();
      }
    } catch (error) {
      this.#error = error;
      this.#isSending = false;
      this.#draw();
      return;
    }
    this.#dialog.close();
    toast(say('ask.done'));
    this.#onDone();
  };

  #typeName = (event) => {
    this.#typedName = event.target.value;
    this.#draw();
  };

  #draw() {
    const { key, name, notes = [], isFinal, isUnaudited, needsReason, check } = this.#action;
    const isOffered = this.#steps.every((step) => step.path) && (!check || this.#checked?.faults.length === 0);
    const isReady = isOffered && !this.#isSending && (!isFinal || this.#typedName === name);
    const reasonField = html`<label>${say('ask.reason')}
      <input name="reason" maxlength="200" autocomplete="off" ?required=${needsReason}></label>`;
    const nameField = html`<label>${say('ask.type', { name })}
      <input name="confirmation" autocomplete="off" autocapitalize="off" @input=${this.#typeName}></label>`;
    const form = html`<form @submit=${this.#send}>
      <h2 id="question">${say(`ask.${key}`, this.#action)}</h2>
      ${[say(`ask.${key}.effect`), ...notes].map((text) => html`<p>${prose(text)}</p>`)}
      ${check ? html`<div aria-live="polite">${this.#checked ? cutoverSteps(this.#checked) : say('submit.checking')}</div>` : nothing}
      ${this.#checked?.faults.length ? html`<p>${prose(say(`ask.${key}.blocked`, this.#action))}</p>` : nothing}
      ${isOffered && !isUnaudited ? reasonField : nothing}
      ${isOffered && isFinal ? nameField : nothing}
      <p class="quiet">${say(`ask.${key}.command`) ?? say('ask.same')}</p>
      ${commandBlock(this.#steps.map((step) => step.command).join('\n'))}
      ${failure(this.#error, say('ask.unknown'))}
      <p class="buttons">
        <button type="button" ?disabled=${this.#isSending} @click=${() => this.#dialog.close()}>${say('ask.cancel')}</button>
        ${isOffered ? html`<button class="primary ${isFinal ? 'danger' : ''}" ?disabled=${!isReady}>${say(`act.${key}`)}</button>` : nothing}
      </p>
    </form>`;
    render(form, this.#dialog);
  }
}
