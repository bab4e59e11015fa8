/** The JSON-RPC calls that the explorer may make on a development network. */

import { parseJson, writeJson } from "./json.js";
import { request } from "./requests.js";

const FORBIDDEN = 403;
let key = null;

/** Calls an RPC method with the key that only the explorer's own page can get. Throws an Error with the node's message. */
export async function call(method, ...params) {
  const isFresh = key === null;
  key ??= await fetchKey();
  const body = writeJson({ jsonrpc: "2.0", id: 1, method, params });
  const response = await request("dev/rpc", { method: "POST", headers: { "content-type": "application/json", "x-pychain-page": key }, body });
  if (response.status === FORBIDDEN) {
    key = null;
    if (!isFresh) return call(method, ...params); // The node was restarted, and has a new key.
    throw new Error("the node refuses this page");
  }
  const { result, error } = readAnswer(response);
  if (error) throw new Error(error.message);
  return result;
}

/** An answer that is not JSON comes from a proxy, so the node may or may not have executed the call. */
function readAnswer({ text }) {
  try {
    return parseJson(text);
  } catch {
    throw Object.assign(new Error("the node does not answer"), { isTransient: true });
  }
}

async function fetchKey() {
  const { ok, text } = await request("dev/key");
  if (!ok) throw new Error(text.trim());
  return JSON.parse(text).key;
}
