// The answers that the page shows. A view reads what it needs and gets the last answer at once; an old one is asked for again.

import { get } from './api.js';

const FRESH_MS = 1_500;

export class Queries {
  #entries = new Map();
  #used = new Set();
  #onAnswer;

  constructor(onAnswer) {
    this.#onAnswer = onAnswer;
  }

  /** Returns `data` and `receivedAt` of the last good answer, and `error` if the last request failed. Each may be undefined. */
  read(path, freshMs = FRESH_MS) {
    if (!this.#entries.has(path)) this.#entries.set(path, { askedAt: -Infinity });
    this.#used.add(path);
    const entry = this.#entries.get(path);
    if (!entry.isPending && performance.now() - entry.askedAt > freshMs) this.#ask(path, entry);
    return entry;
  }

  /** Forgets what was not read since the last call, so that a view never opens with the answers of an earlier visit. */
  sweep() {
    for (const path of this.#entries.keys()) if (!this.#used.has(path)) this.#entries.delete(path);
    this.#used.clear();
  }

  /** Lets the next read of each answer ask again. */
  invalidate() {
    for (const entry of this.#entries.values()) entry.askedAt = -Infinity;
  }

  async #ask(path, entry) {
    Object.assign(entry, { isPending: true, askedAt: performance.now() });
    try {
      Object.assign(entry, { data: await get(path), receivedAt: Date.now(), error: undefined });
    } catch (error) {
      entry.error = error;
      if (error.needsToken) entry.data = undefined;
    }
    entry.isPending = false;
    this.#onAnswer();
  }
}
