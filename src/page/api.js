// Requests to the peer that serves the page (docs/reference/http-api.md).
//
// A token stays in this tab's session storage and is sent as a header. There is no cookie, so no other page can borrow it.

/** A peer answers a query within 10 s. Commands that check databases take longer, and the peer limits them itself. */
const QUERY_TIMEOUT_MS = 12_000;

/** The peer answered with an error. */
export class Refusal extends Error {
  constructor(status, faults) {
    super(`HTTP ${status}`);
    this.faults = faults;
    // A peer that is asked by a host name takes nothing but a token (PEER1057).
    this.needsToken = status === 401 || faults[0].code === 'PEER1057';
  }
}

export const token = {
  get: () => sessionStorage.getItem('token'),
  set: (text) => sessionStorage.setItem('token', text),
  clear: () => sessionStorage.removeItem('token'),
};

/** A BIGINT of a row keeps all its digits, where the browser can tell them. */
const exact = (_key, value, context) =>
  Number.isInteger(value) && !Number.isSafeInteger(value) ? (context?.source ?? value) : value;

async function request(path, options) {
  const headers = { ...options.headers, ...(token.get() && { authorization: `Bearer ${token.get()}` }) };
  const response = await fetch(`v1/${path}`, { ...options, headers, cache: 'no-store' });
  const answer = JSON.parse(await response.text(), exact);
  if (!response.ok) throw new Refusal(response.status, answer.error.faults);
  return answer;
}

export const get = (path) => request(path, { signal: AbortSignal.timeout(QUERY_TIMEOUT_MS) });

/** `reason` goes to the audit. `fetch` sends one byte for each character of a header, and the peer reads them as UTF-8. */
export function post(path, body, reason = '') {
  const headers = { 'peer-reason': String.fromCharCode(...new TextEncoder().encode(reason)) };
  return request(path, { method: 'POST', body, headers });
}
