/** The node's REST resources. */

import { parseJson } from "./json.js";
import { request } from "./requests.js";

/** The node answered with an error. `status` is HTTP's. */
export class ApiError extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

/**
 * How requests log in: their `headers`, their `timeoutMs`, and `logIn`, which is null or runs after a 401, before one
 * more attempt.
 */
export const access = { headers: {}, timeoutMs: undefined, logIn: null };

/** GET /api/v1/`path`; null parameters are skipped. Throws ApiError, or TypeError if the node is unreachable. */
export async function get(path, parameters = {}, signal = undefined) {
  const given = Object.entries(parameters).filter(([, value]) => value !== null && value !== undefined);
  return parseJson(await read(given.length ? `${path}?${new URLSearchParams(given)}` : path, { signal }));
}

/** Returns the text of a resource. `options` are those of `request`. */
export async function read(path, options) {
  const send = () => request(`api/v1/${path}`, { ...options, headers: access.headers, timeoutMs: access.timeoutMs });
  const { logIn } = access;
  let answer = await send();
  if (answer.status === 401 && logIn) answer = await logIn().then(send);
  if (answer.ok) return answer.text;
  throw new ApiError(answer.status, messageOf(answer.text));
}

function messageOf(text) {
  try {
    return JSON.parse(text).error.message;
  } catch {
    return text.trim() || "no answer";
  }
}
