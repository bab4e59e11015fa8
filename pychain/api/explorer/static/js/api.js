/** The node's REST resources. */

/** The node answered with an error. `status` is HTTP's. */
export class ApiError extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

/** How requests log in: their `headers`, and `logIn`, which is null or runs after a 401, before one more attempt. */
export const access = { headers: {}, logIn: null };

/** GET /api/v1/`path`; null parameters are skipped. Throws ApiError, or TypeError if the node is unreachable. */
export async function get(path, parameters = {}, signal = undefined) {
  const given = Object.entries(parameters).filter(([, value]) => value !== null && value !== undefined);
  const query = given.length ? `?${new URLSearchParams(given)}` : "";
  const request = () => fetch(`api/v1/${path}${query}`, { signal, headers: access.headers });
  const { logIn } = access;
  let response = await request();
  if (response.status === 401 && logIn) response = await logIn().then(request);
  const text = await response.text();
  if (response.ok) return parseJson(text);
  throw new ApiError(response.status, messageOf(text));
}

/** Parses JSON. Integers beyond 2^53 become BigInt, if the browser provides a number's source text. */
export function parseJson(text) {
  return JSON.parse(text, exact);
}

function exact(key, value, context) {
  if (typeof value !== "number" || Number.isSafeInteger(value) || !/^-?\d+$/.test(context?.source ?? "")) return value;
  return BigInt(context.source);
}

function messageOf(text) {
  try {
    return JSON.parse(text).error.message;
  } catch {
    return text.trim() || "no answer";
  }
}
