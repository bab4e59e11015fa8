/** The tray at the bottom of every page. It shows each order and its outcome, and asks before an equal one is sent. */

import { plainReason, statusBadge } from "./calls.js";
import { ownRevokedName } from "./card.js";
import { h, patch } from "./dom.js";
import { coinsText, visible } from "./format.js";
import { identity } from "./identity.js";
import { parseJson, writeJson } from "./json.js";
import { nameEvents, namesIn, requireNotRevoked } from "./names.js";
import { isFinished, isUnderWay, orders, reasonOf } from "./orders.js";
import { accountLink, badge, button, question } from "./parts.js";
import { framed, inline, shape, withNames } from "./shapes.js";
import { coverLastTap } from "./taps.js";
import { labelOf } from "./values.js";

const PAYMENT_WORDS = { pending: "The payment is on its way.", done: "The payment has arrived." };
const OTHER_DEVICE_WORDS = {
  pending: "An equal payment from another device is on its way. The two count as one payment.",
  done: "An equal payment from another device has arrived. The two count as one payment.",
};
const OTHER_DEVICE_CALL = "Another device has sent the same, so it counts only once.";
const LOST = "The node does not have it. Another node may, so if you send a new one, it could count twice.";
const UNANSWERED = "The node has not answered, so it may have been sent. If you send a new one, it could count twice.";
const SAFE_TO_RETRY = " With “Try again”, it counts only once.";
const EQUAL = "You have sent the same already, and it is not finished yet. If you send it again, it can count twice.";
const REVOKED = "Your card was revoked, so this page cannot find out what became of it. Ask the organiser.";

const tray = document.getElementById("orders");
const list = h("ol", { "aria-live": "polite" });
const warning = h("div", { class: "alarm", role: "status" });

export function showOrders(live) {
  tray.append(list, warning);
  orders.addEventListener("change", draw);
  // A page listens to `live`, so that its listeners end with it.
  orders.addEventListener("change", () => live.dispatchEvent(new CustomEvent("orders")));
  nameEvents.addEventListener("change", draw);
  live.addEventListener("state", draw);
  // Whatever is scrolled into view must not end up behind the tray.
  new ResizeObserver(() => document.documentElement.style.setProperty("--tray", `${tray.offsetHeight}px`)).observe(
    tray,
  );
  orders.start(live);
}

/**
 * Places an order, and returns it when the node has answered. Returns null if the person cancels it, or the key
 * changes.
 * Throws if the order cannot be stored.
 *
 * subject: as in orders.js. The browser's key signs, unless it is a funding or names a `developmentKey`.
 * seenSequence: the account's next sequence when a payment was shown for confirmation.
 * onPlaced: is called with the order's id as soon as it is stored.
 */
export async function sendOrder(subject, { seenSequence, onPlaced = () => {} } = {}) {
  const account = subject.kind === "funding" || subject.developmentKey !== undefined ? null : identity.node.address;
  if (subject.kind !== "call") requireNotRevoked(subject.to);
  const wanted = { account, subject, seenSequence, names: namesIn(writeJson(subject)) };
  let id = await orders.place(wanted, false);
  if (id === null) {
    if (!(await askBeforeSending(EQUAL, "Send it twice"))) return null;
    id = await orders.place(wanted, true);
  }
  onPlaced(id);
  for (;;) {
    const order = orders.find(id);
    if (order === null || !isUnderWay(order)) return order;
    await new Promise((resolve) => orders.addEventListener("change", resolve, { once: true }));
  }
}

/** Returns true if the person chooses `yes`. Leaving the page, or editing a form, means no. */
export async function askBeforeSending(text, yes) {
  const asked = new AbortController();
  let element;
  const isWanted = await new Promise((resolve) => {
    element = question(text, yes, "Do not send", resolve);
    // The `submit` that has led here may still be bubbling, so the listeners capture.
    for (const kind of ["hashchange", "input", "submit"])
      addEventListener(kind, () => resolve(false), { signal: asked.signal, capture: true });
    identity.addEventListener("change", () => resolve(false), { signal: asked.signal });
    tray.append(element);
    coverLastTap();
  });
  asked.abort();
  element.remove();
  return isWanted;
}

function draw() {
  const shown = orders.all.filter((order) => !order.isDismissed).reverse();
  patch(list, shown.map(row));
  patch(warning, shown.some((order) => order.state === "pending") && orders.warning);
}

function row(order) {
  const isStranded = order.account !== null && !isFinished(order) && ownRevokedName() !== null;
  const mayDismiss =
    isFinished(order) ||
    order.state === "unclear" ||
    isStranded ||
    (order.state === "pending" && lastingTroubleOf(order) !== null);
  const note = isStranded ? REVOKED : noteOf(order);
  const { result = null } = order.state === "done" && order.receipt ? parseJson(order.receipt) : {};
  const isKnown = order.txid && !isUnderWay(order) && order.state !== "unsent";
  return h(
    "li",
    { "data-key": order.id, "data-state": order.state },
    h(
      "div",
      { class: "story" },
      h(
        "p",
        null,
        stateBadge(order),
        " ",
        describe(order),
        " ",
        isKnown && h("a", { class: "json", href: `#/tx/${order.txid}` }, "Details"),
      ),
      note && h("p", { class: "note" }, note),
      result !== null && framed(shape(result)),
    ),
    // The buttons' listeners belong to one state, so they are replaced with it.
    h(
      "div",
      { class: "replies", "data-live": `${order.state} ${isStranded} ${mayDismiss}` },
      order.state === "unclear" && order.hex && !isStranded && button("Try again", () => orders.sendAgain(order)),
      mayDismiss && button("OK", () => orders.dismiss(order)),
    ),
  );
}

export function stateBadge(order) {
  if (isUnderWay(order)) return badge("sending", "warn");
  if (order.state === "unsent") return badge("failed", "bad");
  return order.state === "unclear" ? badge("unclear", "warn") : statusBadge(order.state);
}

function describe({ state, subject: { kind, to, amount, app, action, json, memo } }) {
  if (kind === "call")
    return h(
      "span",
      { class: "subject" },
      h("a", { href: `#/app/${app}` }, labelOf(action)),
      " ",
      inline(parseJson(json)),
    );
  const text = state === "pending" || state === "done" ? `Sent ${coinsText(amount)}` : coinsText(amount);
  return h(
    "span",
    { class: "subject" },
    `${text} to `,
    accountLink(to),
    memo && [" ", h("bdi", null, `“${visible(memo)}”`)],
  );
}

/** Returns why an order does not go on, unless the node only does not answer. Returns null otherwise. */
function lastingTroubleOf(order) {
  const trouble = orders.troubleOf(order);
  return trouble && !trouble.isTransient ? withNames(reasonOf(trouble)) : null;
}

/** Returns what a person must know about an order besides its state, or null. */
export function noteOf(order) {
  const { state, reason, refusal, isFromOtherDevice } = order;
  const trouble = lastingTroubleOf(order);
  if (state === "unsent") return ["Not sent: ", withNames(plainReason(reason))];
  if (state === "unclear" && refusal) return [LOST, " The last attempt was refused: ", withNames(refusal)];
  if (state === "unclear") return [order.txid && !order.isUnanswered ? LOST : UNANSWERED, order.hex && SAFE_TO_RETRY];
  if (isUnderWay(order))
    return ["Waiting for the node. You do not need to send it again.", trouble && [" The last answer was: ", trouble]];
  if (state === "pending" && trouble) return ["Sent, but the outcome is not known yet: ", trouble];
  if (order.subject.kind !== "call") return (isFromOtherDevice ? OTHER_DEVICE_WORDS : PAYMENT_WORDS)[state];
  if (reason) return withNames(plainReason(reason));
  return isFromOtherDevice ? OTHER_DEVICE_CALL : null;
}
