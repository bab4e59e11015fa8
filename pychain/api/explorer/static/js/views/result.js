/** `#/app/APP/VIEW?ARG=VALUE`: the arguments and the result of one view. It reads nothing else, so it can be public. */

import { h } from "../dom.js";
import { visible } from "../format.js";
import { accountLink, card, empty, facts, heading, heightLink, jsonWithNames } from "../parts.js";
import { nameOf } from "../names.js";
import { POLL_S } from "./apps.js";

export function result(page) {
  const title = visible(`${page.name}.${page.part}`);
  const path = `apps/${encodeURIComponent(page.name)}/views/${encodeURIComponent(page.part)}?${page.parameters}`;
  const refresh = page.refresher(async () => {
    const { result: value, height, blockhash, error } = await page.get(path).catch((failure) => (failure.status && failure.status !== 401 ? { error: failure } : Promise.reject(failure)));
    const given = [...page.parameters].map(([name, text]) => [visible(name), show(text)]);
    page.show(
      title,
      heading(title, !error && h("p", { class: "sub" }, h("span", null, "at block ", heightLink(height, blockhash)))),
      card("Result", null, error ? empty(h("span", { class: "problem" }, visible(error.message))) : isRecord(value) ? show(value) : h("div", { class: "empty" }, show(value))),
      given.length > 0 && card("Arguments", null, facts(given)),
    );
  });
  page.on("tip", refresh);
  // An outsider has no event stream.
  page.every(POLL_S, refresh);
}

const isRecord = (value) => typeof value === "object" && value !== null && !Array.isArray(value) && Object.keys(value).length > 0;

function show(value) {
  if (isRecord(value)) return facts(Object.entries(value).map(([name, each]) => [nameOf(name) ? accountLink(name) : visible(name), show(each)]));
  if (nameOf(value)) return accountLink(value);
  return h("span", { class: "memo" }, typeof value === "string" && value ? visible(value) : jsonWithNames(value));
}
