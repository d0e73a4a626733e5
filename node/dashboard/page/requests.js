//! Requests to the dashboard's server.
//!
//! Each has a header that pages of other origins cannot set; the server refuses requests without it.

/** Refused request. */
export class RequestError extends Error {
  /**
   * @param {number} status
   * @param {string} message
   */
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

/**
 * Sends a request and returns the successful response.
 * @param {string} path
 * @param {RequestInit} [options]
 * @returns {Promise<Response>}
 */
export async function request(path, options = {}) {
  const response = await fetch(path, { ...options, headers: { "wsw-dashboard": "1" } });
  if (response.ok) {
    return response;
  }
  const body = await response.json().catch(() => ({}));
  throw new RequestError(response.status, String(body.message ?? response.statusText));
}

/**
 * Passes the chunks of a response on until it ends.
 * @param {Response} response
 * @param {(chunk: Uint8Array) => void} receive
 */
export async function stream(response, receive) {
  const reader = response.body?.getReader();
  while (reader) {
    const { done, value } = await reader.read();
    if (done) {
      return;
    }
    receive(value);
  }
}

/** Time after which a request is given up, and an answer that nobody asks for is forgotten. */
const PATIENCE = 30_000;

/** Answers that stay fresh as long as the page asks for them. */
export class Answers {
  /** @param {() => void} arrived */
  constructor(arrived) {
    this.arrived = arrived;
    /** @type {Map<string, { value: any, at: number, isPending: boolean }>} */
    this.known = new Map();
  }

  /**
   * Returns the last answer to a request, and sends it again if that is older than `age` milliseconds.
   * There is none at first, and after a failure.
   * @param {string} path
   * @param {number} age
   */
  get(path, age) {
    const entry = this.known.get(path) ?? { value: undefined, at: -Infinity, isPending: false };
    this.known.set(path, entry);
    if (!entry.isPending && performance.now() - entry.at >= age) {
      entry.isPending = true;
      void request(path, { signal: AbortSignal.timeout(PATIENCE) })
        .then((response) => response.json())
        // The stream of the picture reports lost connections and logins.
        .catch(() => undefined)
        .then((value) => {
          Object.assign(entry, { value, at: performance.now(), isPending: false });
          this.forget((known) => !known.isPending && entry.at - known.at > PATIENCE);
          this.arrived();
        });
    }
    return entry.value;
  }

  /** @param {(entry: { at: number, isPending: boolean }) => boolean} isOld */
  forget(isOld) {
    for (const [path, entry] of this.known) {
      if (isOld(entry)) {
        this.known.delete(path);
      }
    }
  }
}
