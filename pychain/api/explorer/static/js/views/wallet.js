/**
 * `#/wallet`: the key of this browser, with its balance and a payment form, or the ways to get a key.
 *
 * `#/wallet/key` shows or forgets the key's words. They never share a page with the payment form, whose layout moves.
 */

import { plainReason } from "../calls.js";
import {
  cardPrompt,
  homeOf,
  ownRevokedName,
  revokedCard,
  sentence,
  stableCard,
  takeActionLink,
  waitingCard,
} from "../card.js";
import { h, patch, quiet } from "../dom.js";
import { textField } from "../fields.js";
import { coinsText, units, visible } from "../format.js";
import { whileBusy } from "../forms.js";
import { identity } from "../identity.js";
import { addressOf, explainUnknownName, loadNames, nameOf, requireNotRevoked } from "../names.js";
import { isFinished, orders, reasonOf } from "../orders.js";
import { button, copyButton, facts, heading, question } from "../parts.js";
import { sendOrder } from "../tray.js";
import { addressCard, balanceTiles } from "./account.js";
import { findObstacle } from "./key.js";

const PASSWORD_ADVICE = identity.needsPassword
  ? "This node shows its chain only to API users."
  : "With a card you need no password. The people who run this site can get in with theirs, which is called an " +
    "API password.";
const KEY_ADVICE =
  "Your key is a list of secret words, also called the recovery phrase. If you have a card, these are the 12 " +
  "words on it. This browser may forget them, so keep your card or write them down. Nothing else brings your " +
  "account back.";
const REVOKED_KEY_ADVICE =
  "This browser still has the words of the old card (its “recovery phrase”). You do not need them for a new " +
  "card, but keep them if the old account has coins.";
const ADDRESS_ADVICE =
  "This is your account address, as a QR code and as text. It is not secret: others use it to send you coins.";

export function wallet(page) {
  /** The page that needed a login, if one has led here. It is empty for the first page, and null if none has. */
  const wanted = page.parameters.get("next");
  const refresh = page.refresher(async () => {
    const { node } = identity;
    const [obstacle, status] = await Promise.all([findObstacle(), page.live.readStatus().catch(nullIfLocked)]);
    const parts =
      obstacle ?? (node ? await withKey(page, node, status, () => refresh()) : withoutKey(() => leadOn(page, wanted)));
    const name = node && (nameOf(node.address) ?? node.name);
    page.show(
      "Wallet",
      heading("Wallet", h("p", { class: "sub" }, name ?? "Who you are on these pages")),
      parts,
      status === null && ownRevokedName() === null && !identity.isWaiting && passwordCard(wanted ?? ""),
    );
  });
  page.on("change", refresh);
  page.poll(refresh);
}

/** Leads on after a card was typed, as after one that was scanned. A person who came for the wallet stays. */
async function leadOn(page, wanted) {
  const status = await page.live.readStatus().catch(() => null);
  if (status === null || identity.isTemporary || (status.closed && !identity.node?.name)) return;
  const link = (await takeActionLink()) ?? (wanted ? `#/${wanted}` : wanted === "" && (await homeOf(status)));
  if (link && !page.isEnded) location.replace(link);
}

function nullIfLocked(error) {
  if (error.status !== 401) throw error;
  return null;
}

const notice = (key, ...text) => h("p", { class: "card warning", "data-key": key }, text);
const problem = (text) => h("span", { class: "problem" }, visible(text));

function passwordCard(wanted) {
  const use = async () => {
    await identity.usePassword(true);
    location.replace(`#/${wanted}`);
  };
  return stableCard(
    "password",
    identity.needsPassword ? "API password" : "For the organiser",
    h("p", { class: "quiet" }, PASSWORD_ADVICE),
    h("div", null, button("Use an API password", use)),
  );
}

// --- without a key

function withoutKey(onKey) {
  if (identity.isWaiting) return waitingCard();
  // A stored key that cannot be read may be valid for another version, so only its owner's choice deletes it.
  if (identity.problem)
    return [notice("problem", "The stored key cannot be used. ", sentence(identity.problem)), keyCard("unusable")];
  const outcome = h("p", { role: "status" });
  const create = () =>
    identity.client
      .newPhrase()
      .then((phrase) => identity.adopt(phrase))
      .catch((error) => patch(outcome, problem(sentence(error))));
  const advice =
    "Never type words that protect real money. This browser keeps the words without a password, and the people " +
    "who run this site can read them.";
  return [
    cardPrompt(onKey, h("p", { class: "quiet" }, advice)),
    stableCard(
      "create",
      "No card?",
      h(
        "p",
        { class: "quiet" },
        "Ask the organiser for one. If there are no cards, “Create a key” gives you 12 new words for a new, " +
          "empty account.",
      ),
      h("div", null, button("Create a key", create)),
      outcome,
    ),
  ];
}

// --- with a key

async function withKey(page, node, status, onSent) {
  const { address } = node;
  const temporary =
    identity.isTemporary &&
    notice(
      "temporary",
      "This browser refuses to store the key, so the key lasts only until you close or reload this page. Keep " +
        "your link or recovery phrase.",
    );
  if (ownRevokedName() !== null)
    return [revokedCard(ownRevokedName()), keyCard(`revoked-${address}`, REVOKED_KEY_ADVICE)];
  if (status === null) return [temporary, explainLocked(node), keyCard(address)];
  if (page.name === "key")
    return [temporary, h("a", { class: "back", href: "#/wallet" }, "← Balance and payments"), keyCard(address)];
  const [account, apps] = await Promise.all([page.get(`account/${address}`), page.get("apps")]);
  const mayPay = !status.closed || (nameOf(address) ?? node.name) !== null;
  // The site is another page, which a key that is not stored does not reach.
  const site = status.site && !identity.isTemporary && h("a", { href: "site/" }, "Open the site");
  const onward =
    site || (apps.length > 0 ? h("a", { href: "#/apps" }, "Applications") : quiet("This node runs no application."));
  const toKey = h(
    "p",
    { class: "quiet", "data-key": "to-key" },
    "Keep your card, or write down the words of ",
    h("a", { href: "#/wallet/key" }, "your key"),
    ". This browser may forget them.",
  );
  return [
    temporary,
    !mayPay && unnamedCard(address),
    h("p", { class: "quiet", "data-key": "about-address" }, ADDRESS_ADVICE),
    addressCard(address),
    balanceTiles(account, { isBrief: true }),
    h("p", { class: "sources" }, h("a", { href: `#/account/${address}` }, "History"), onward),
    mayPay ? [toKey, paymentCard(node, status.closed, onSent)] : keyCard(address),
  ];
}

/** Returns the card that says why a key may not read, or null if the card for the password says so. */
function explainLocked({ name, address }) {
  if (identity.needsPassword) return null;
  if (name === null) return unnamedCard(address);
  return notice(
    "cookies",
    "The node has accepted your key, but this browser does not keep the login. Allow cookies for this address, " +
      "and open your link again.",
  );
}

function unnamedCard(address) {
  const command = `pychain network name NAME ${address}`;
  const text = "On a closed network, only named accounts can take part. Pass this command on to the administrator:";
  return stableCard(
    `unnamed-${address}`,
    "This key has no name",
    h("p", null, text),
    h("p", { class: "hex" }, command),
    h("div", null, copyButton(command, "Copy the command")),
  );
}

function paymentCard(node, isClosed, onSent) {
  const to = textField({ name: "to", required: true, list: "names" });
  const amount = textField({ name: "amount", required: true, inputmode: "decimal" });
  const memo = h("input", { name: "memo", autocomplete: "off" });
  const labels = [
    [isClosed ? "To (a name such as Kim Lee, or an account address)" : "To (an account address)", to],
    ["Amount in coins", amount],
    ["Message (optional, everyone here can read it)", memo],
  ];
  const pay = h("button", { class: "button primary" }, "Pay");
  const form = h(
    "form",
    null,
    labels.map((parts) => h("label", null, parts)),
    pay,
  );
  const outcome = h("div", { class: "outcome", role: "status" });
  const texts = () => [to.value, amount.value, memo.value];
  const hasTexts = (expected) => texts().every((text, index) => text === expected[index]);
  const attempt = (work) =>
    whileBusy(pay, () =>
      work().catch((error) => outcome.replaceChildren(problem(`Not sent: ${plainReason(reasonOf(error))}`))),
    );
  const send = async ({ fee, seenSequence, ...payment }, typed) => {
    // The name may have been revoked while the question was open. The order checks that again before it is sent.
    if (addressOf(typed[0]).toLowerCase() !== payment.to)
      throw new Error("this name now stands for another account. Try again.");
    const order = await sendOrder({ kind: "payment", ...payment }, { seenSequence });
    if (order === null || order.state === "unsent") return;
    if (hasTexts(typed)) form.reset();
    onSent();
  };
  const ask = async () => {
    const typed = texts();
    outcome.replaceChildren();
    const payment = await preparePayment(node, ...typed);
    if (!hasTexts(typed)) return;
    outcome.replaceChildren(
      ...confirmation(payment, (isWanted) => {
        outcome.replaceChildren();
        if (isWanted) attempt(() => send(payment, typed));
        else to.focus();
      }),
    );
  };
  // The question shows the values that were read, so it must not outlast a change of the fields.
  form.addEventListener("input", () => outcome.querySelector(".question") && outcome.replaceChildren());
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    attempt(ask);
  });
  return stableCard(`pay-${node.address}`, "Payment", form, outcome);
}

/** Checks the texts of the form, and returns the payment with its fee and the account's next sequence. */
async function preparePayment(node, recipient, amountText, memo) {
  const payment = { to: await findRecipient(node, recipient), amount: units(amountText), memo };
  if (payment.amount === 0n) throw new Error("the amount must be more than 0.");
  const [fee, account] = await Promise.all([node.fee({ memo }), node.get(`account/${node.address}`)]);
  if (payment.amount + BigInt(fee) > BigInt(account.available)) {
    const aboutFee = fee > 0 ? ` You also need the fee of ${coinsText(fee)}.` : "";
    throw new Error(`you do not have enough coins.${aboutFee}`);
  }
  return { ...payment, fee, seenSequence: account.pending_sequence };
}

/** Returns the address for a typed name or address. A name may be new or just revoked, so the names are read first. */
async function findRecipient(node, recipient) {
  const hrp = node.address.slice(0, node.address.lastIndexOf("1"));
  const isAddress = (text) => text.trim().toLowerCase().startsWith(`${hrp}1`);
  await loadNames();
  const to = addressOf(recipient).toLowerCase();
  if (!isAddress(to))
    throw new Error(
      `the recipient must be a name or an address of this network, but ${explainUnknownName(recipient)}.`,
    );
  identity.client.decodeAddress(hrp, to);
  requireNotRevoked(to);
  return to;
}

/** Returns the facts of a payment, and the question whether to send it. */
function confirmation({ to, amount, memo, fee }, answer) {
  const recipient = [nameOf(to) && h("strong", null, `${nameOf(to)} `), h("span", { class: "hex" }, to)];
  return [
    facts([
      ["Recipient", recipient],
      ["Amount", coinsText(amount)],
      ["Fee", coinsText(fee)],
      memo && ["Message", visible(memo)],
    ]),
    question("A payment cannot be taken back.", "Confirm and send", "Cancel", answer),
  ];
}

function keyCard(id, advice = KEY_ADVICE) {
  const shown = h("div", { role: "status" });
  /** Each button only asks, and stays in its place. So no repeated tap on one spot can show or forget the words. */
  const asking = (label, makeText, yes, act) => {
    const made = button(label, () =>
      shown.replaceChildren(question(makeText(), yes, "Cancel", (isWanted) => (isWanted ? act() : close()))),
    );
    const close = () => {
      shown.replaceChildren();
      made.focus();
    };
    return made;
  };
  const showPhrase = () => {
    const hide = button("Hide the words", () => shown.replaceChildren());
    shown.replaceChildren(
      h("div", { class: "question" }, h("p", { class: "hex phrase" }, identity.phrase), h("div", null, hide)),
    );
  };
  const explainLoss = () => {
    const isUnfinished = orders.all.some((order) => order.account !== null && !isFinished(order) && !order.isDismissed);
    const aboutOrders = isUnfinished ? " What you have sent is not finished yet, and may still arrive." : "";
    return `Without its card or recovery phrase, the key and its coins are then lost.${aboutOrders}`;
  };
  const forgetKey = () =>
    identity.forget().then(() => location.hash === "#/wallet/key" && location.replace("#/wallet"));
  const show =
    identity.phrase &&
    asking(
      "Show recovery phrase",
      () => "Whoever sees these words owns the account. Is nobody else looking?",
      "Yes, show them",
      showPhrase,
    );
  const forget = asking("Forget this key", explainLoss, "Yes, forget it", forgetKey);
  return stableCard(`key-${id}`, "Your key", h("p", { class: "quiet" }, advice), h("div", null, show, forget), shown);
}
