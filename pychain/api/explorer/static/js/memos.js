/** Memos in lists and on a transaction's page. Any sender chooses them, so they are only ever inserted as text. */

import { callLine, decodeCall } from "./calls.js";
import { h, quiet } from "./dom.js";
import { count, memoText } from "./format.js";

/** Returns a transaction's memo or decoded call on one line, or null if it has none. */
export function memoLine(tx) {
  if (!tx.memo) return null;
  const call = decodeCall(tx);
  if (call) return callLine(tx, call);
  const text = memoText(tx.memo);
  if (text === null)
    return h("span", { class: "clipped quiet", title: tx.memo }, `binary memo, ${count(tx.memo.length / 2, "byte")}`);
  return h("span", { class: "clipped", dir: "auto", title: text }, text);
}

/** The column of a table that shows the memo. It gets all the width that the other columns leave. */
export const MEMO_COLUMN = { title: "Memo", kind: "rest", cell: memoLine };

/** Returns untrusted bytes in hex, and also as text if all characters are printable. */
export function wholeMemo(hex) {
  const text = memoText(hex);
  const size = count(hex.length / 2, "byte");
  if (text === null) return h("span", { class: "memo hex" }, hex, quiet(` ${size}`));
  return [
    h("span", { class: "memo", dir: "auto" }, text),
    h("details", { class: "also" }, h("summary", null, `${size} in hex`), h("span", { class: "hex" }, hex)),
  ];
}
