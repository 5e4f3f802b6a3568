// Texts in the reader's language. `{name}` is a blank; `{n|job|jobs}` chooses a word by the number n.

import { settings } from './settings.js';
import en from './words/en.js';
import zh from './words/zh.js';

export const DICTIONARIES = { 'en-GB': en, 'zh-CN': zh };

/** Returns undefined for a key without a text, which a newer peer may cause. */
export function say(key, values = {}) {
  return DICTIONARIES[settings.locale][key]?.replace(/\{(.+?)\}/g, (_, blank) => {
    const [name, one, many] = blank.split('|');
    if (one === undefined) return values[name];
    return Number(values[name]) === 1 ? one : many;
  });
}

/** Joins those of the sentences that exist. */
export const paragraph = (...sentences) => sentences.filter(Boolean).join(say('sentence.gap'));
