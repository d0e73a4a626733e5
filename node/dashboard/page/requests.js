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
