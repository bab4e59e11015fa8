/** The JSON-RPC calls that the explorer may make on a development network. */

import { parseJson, writeJson } from "./json.js";
import { noAnswer, refusalOf, request } from "./requests.js";

const FORBIDDEN = 403;
let key = null;

/**
 * Calls an RPC method with the key that only the explorer's own page can get. Throws an Error with the node's message.
 */
export async function call(method, ...params) {
  const isFresh = key === null;
  key ??= await fetchKey();
  const body = writeJson({ jsonrpc: "2.0", id: 1, method, params });
  const response = await request("dev/rpc", {
    method: "POST",
    headers: { "content-type": "application/json", "x-pychain-page": key },
    body,
  });
  if (response.status === FORBIDDEN) {
    key = null;
    if (!isFresh) return call(method, ...params); // The node was restarted, and has a new key.
    throw new Error("the node refuses this page");
  }
  const { result, error } = readAnswer(response, "jsonrpc");
  if (error) throw new Error(error.message);
  return result;
}

/** An answer without one of the node's fields comes from a proxy, so the node may or may not have executed a call. */
function readAnswer({ text }, field) {
  let answer;
  try {
    answer = parseJson(text);
  } catch (cause) {
    throw noAnswer(cause);
  }
  if (answer?.[field] === undefined) throw noAnswer();
  return answer;
}

async function fetchKey() {
  const answer = await request("dev/key");
  const refusal = answer.status === FORBIDDEN && refusalOf(answer);
  if (refusal) throw new Error(refusal.message);
  return readAnswer(answer, "key").key;
}
