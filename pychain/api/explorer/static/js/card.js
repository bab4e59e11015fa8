/** The ways in which a browser gets the key of a card, and where it goes with it. */

import { get } from "./api.js";
import { h, patch } from "./dom.js";
import { textField } from "./fields.js";
import { visible } from "./format.js";
import { whileBusy } from "./forms.js";
import { identity } from "./identity.js";
import { takeLink } from "./links.js";
import { isRevoked, nameOf } from "./names.js";
import { button, card } from "./parts.js";

export const sentence = ({ message }) => `${message[0].toUpperCase()}${message.slice(1)}.`;

/** Returns a card that is drawn once for each `id`, so that typed text and open questions stay. */
export function stableCard(id, title, ...children) {
  const made = card(title, null, h("div", { class: "panel" }, children));
  Object.assign(made.dataset, { key: id, live: id });
  return made;
}

/** Returns the words of a typed phrase. A card's link, or its hex digits, have none. */
const wordsOf = (text) => (/\/|[0-9a-f]{16}/i.test(text) ? [] : (text.match(/\p{L}+/gu) ?? []));

/** Returns the card that asks for a participant's card. `onKey` is called when its typed words were accepted. */
export function cardPrompt(onKey, ...more) {
  const outcome = h("div", { class: "outcome", role: "status" });
  const field = textField({ name: "secret", required: true });
  const send = h("button", { class: "button primary" }, "Use this key");
  // A phone's field shows only a few words, so all of them are repeated below it.
  const typed = h("ol", { class: "typed", translate: "no", "aria-label": "The words that you have typed" });
  const label = h(
    "label",
    null,
    "Or type the 12 words on your card, with spaces between them. They are your key, which proves who you are.",
    field,
  );
  const form = h("form", null, label, typed, send);
  const attempt = (work) =>
    whileBusy(send, () =>
      work().catch((error) => patch(outcome, h("p", { class: "problem" }, visible(sentence(error))))),
    );
  const adopt = (phrase) => identity.adopt(phrase).then(onKey);
  form.addEventListener("input", () => {
    outcome.replaceChildren();
    typed.replaceChildren(...wordsOf(field.value).map((word) => h("li", null, word)));
  });
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    attempt(async () => {
      const phrase = await identity.client.phraseFromText(field.value);
      if (!(await isStranger(phrase))) return adopt(phrase);
      outcome.replaceChildren(strangerWarning(() => attempt(() => adopt(phrase))));
    });
  });
  const scan = h(
    "p",
    null,
    "This page does not know yet who you are. Open this phone's camera app, point it at the QR code on your " +
      "card, and tap the link that appears.",
  );
  return stableCard("new", "Your card is needed", scan, form, outcome, more);
}

/** Returns true if the network has named accounts, and the key of a phrase has never been one of them. */
export async function isStranger(phrase) {
  if (identity.needsPassword) return false;
  const node = await identity.client.connect({ key: await identity.client.keyFromPhrase(phrase) });
  if (node.name !== null || node.revokedName !== null) return false;
  return get("status").then(
    (status) => status.closed,
    (error) => [401, 403].includes(error.status) || Promise.reject(error),
  );
}

/**
 * A link has no checksum, and one in 16 wrong phrases passes its own. A name for such a key would be a second, empty
 * account.
 */
export function strangerWarning(useAnyway) {
  const text =
    "What you typed belongs to nobody here, so there is probably a typing mistake. Compare it with your card " +
    "and try again, or ask the organiser.";
  const advice = h(
    "p",
    null,
    "If it is from a card, ask the organiser. If you go on, you cannot take part until the organiser has added you.",
  );
  const anyway = h(
    "details",
    { class: "also" },
    h("summary", null, "I have found no mistake"),
    advice,
    button("Go on as an unknown person", useAnyway),
  );
  return h("div", { class: "question" }, h("p", { class: "problem" }, text), anyway);
}

/** Returns the remembered link if it leads to an action, and null otherwise. It leads there only once. */
export async function takeActionLink() {
  const link = takeLink();
  const [, app, name] = /^#\/app\/(\w+)\/(\w+)/.exec(link ?? "") ?? [];
  if (!name) return null;
  // Without a key, the page could not find out whether the link is a view's.
  return get(`apps/${app}`).then(
    ({ views }) => (Object.hasOwn(views, name) ? null : link),
    () => link,
  );
}

/**
 * Returns where a card leads without a remembered link: to the site, the only application, their list, or the wallet.
 */
export async function homeOf(status) {
  if (status.site) return "site/";
  const apps = await get("apps").catch(() => null);
  if (apps?.length === 0) return "#/wallet";
  return apps?.length === 1 ? `#/app/${apps[0].name}` : "#/apps";
}

/**
 * Returns the card for a revoked key. It offers no command, because whoever has found a lost card may be reading it.
 */
export function revokedCard(name) {
  const text = [
    "The card of ",
    h("strong", null, name),
    " was revoked: it has been cancelled, and no longer works. Ask the organiser for a new card, and scan it.",
  ];
  return stableCard(`revoked-${name}`, "Your card was revoked", h("p", null, text));
}

/** Returns the card for a key whose login has failed for a reason that may pass. */
export function waitingCard() {
  return stableCard(
    "waiting",
    "Logging in",
    h(
      "p",
      null,
      "This browser has your key, but the node has not answered. Check your connection. This page keeps trying.",
    ),
  );
}

/** Returns the name that the browser's key had if it is revoked, and null otherwise. */
export function ownRevokedName() {
  const { address, revokedName } = identity.node ?? {};
  const name = nameOf(address);
  if (name === null) return revokedName ?? null;
  return isRevoked(address) ? name.split(" ")[0] : null;
}

/** Returns the card that says why this browser cannot send, or null if it can try. `onKey` is as in `cardPrompt`. */
export function sendingObstacle(onKey) {
  if (!identity.isOn) return null;
  const toWallet = h(
    "p",
    null,
    h("a", { href: `#/wallet?${new URLSearchParams({ next: location.hash.slice(2) })}` }, "I have no card"),
  );
  if (identity.isWaiting) return waitingCard();
  if (identity.problem)
    return stableCard(
      `problem-${identity.problem.message}`,
      "Your key",
      h("p", null, `The stored key cannot be used. ${sentence(identity.problem)}`),
      h("a", { href: "#/wallet" }, "To the wallet"),
    );
  if (identity.node === null) return cardPrompt(onKey, toWallet);
  return ownRevokedName() === null ? null : revokedCard(ownRevokedName());
}
