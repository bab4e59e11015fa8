/**
 * An action or a view as an item of a list: its form, and the outcome of its last use. An item draws itself, and lasts
 * as long as its page, so that neither an update nor a new version of the application erases what was typed.
 */

import { statusBadge } from "./calls.js";
import { call } from "./development.js";
import { h, patch } from "./dom.js";
import { ParameterForm, whileBusy } from "./forms.js";
import { identity } from "./identity.js";
import { writeJson } from "./json.js";
import { linkTo, queryOf } from "./links.js";
import { loadNames } from "./names.js";
import { button, details, heightLink, transactionLink } from "./parts.js";
import { docstring, framed, shape, withNames } from "./shapes.js";
import { share } from "./share.js";
import { FieldError, labelOf } from "./values.js";

const DEVELOPMENT_KEYS = 10;
const OWN_KEY = "own";
/** The node warns when a transfer has waited for this many block times. There is no event for that. */
const OVERDUE_BLOCKS = 10;
const OVERDUE_POLL_S = 5;
const TRANSFERS_WAITING = "transfers-waiting";
/** The bytes of a memo that remain for the arguments of a call with the longest names. */
const ARGUMENT_BYTES = 440;
const STATUS_WORDS = { pending: "Sent, and waiting to be saved. Please wait a moment.", done: "It has arrived and is saved. You do not need to send it again." };
const EDITED_WORDS = { pending: "What you sent before is waiting to be saved. Your changes are not sent yet.", done: "What you sent before is saved. Your changes are not sent yet." };

const problem = (...parts) => h("p", { class: "problem" }, parts);

/** Returns the warning that transfers are not mined, or null if the node's status has none. */
export function miningWarning(status) {
  const line = status.coded_warnings.find((each) => each.code === TRANSFERS_WAITING)?.text;
  return line ? `Nothing is being saved at the moment. Tell the organiser: ${line}` : null;
}

class Item {
  element;
  form;
  schema = null;
  #about = h("div", { class: "intro" });
  #outcome = h("div", { class: "outcome", role: "status" });
  #isAlone;

  /** `isAlone` is true on the page of a link, whose heading already names the method. */
  constructor(page, name, buttons, isAlone = false) {
    Object.assign(this, { page, name, path: `apps/${encodeURIComponent(page.name)}` });
    this.#isAlone = isAlone;
    this.form = new ParameterForm([buttons, button("Share", () => this.#share())], () => this.submit());
    this.element = h("li", { "data-key": name }, this.#about, this.form.element, this.#outcome);
  }

  /** Shows a version of the method. Returns true if its parameters have changed. */
  update(schema, given) {
    this.schema = schema;
    patch(this.#about, !this.#isAlone && h("h3", null, labelOf(this.name)), docstring(schema.description));
    return this.form.update(schema, given);
  }

  report(...parts) {
    patch(this.#outcome, parts);
  }

  /** Scrolls to the outcome, which a long form may have pushed off the screen. */
  reveal() {
    this.#outcome.scrollIntoView({ block: "nearest" });
  }

  /** Returns the form's arguments. A name may be newer than the page, so it reads the names before it gives up. */
  async readValues() {
    try {
      return this.form.values();
    } catch (error) {
      if (!error.isUnknownName || !this.page.live.status?.closed) throw error;
      await loadNames().catch(() => {});
      return this.form.values();
    }
  }

  sharedValues() {
    return this.form.changedValues();
  }

  #share() {
    try {
      share(labelOf(this.name), this.#isAlone ? location.hash : linkTo(this.page.name, this.name, this.schema, this.sharedValues()));
    } catch (error) {
      if (!(error instanceof FieldError)) throw error;
      this.report(problem("Not shared: ", withNames(error.message), "."));
    }
  }
}

export class ActionItem extends Item {
  #send;
  #sender;
  #status = null;
  /** The last call that may have been sent: its `txid`, its `receipt`, and `isUnread` if the last read of that has failed. */
  #call = null;
  #warning = null;
  /** The snapshot of the form when it was last sent. */
  #sentFields = null;

  constructor(page, name, isAlone = false) {
    const send = h("button", { class: "button primary" }, "Send");
    const sender = h("select", { "data-sender": true, "aria-label": "Sender" });
    super(page, name, [send, sender], isAlone);
    this.#send = send;
    this.#sender = sender;
    this.form.onEdit(() => this.#showCall());
    // A mined call changes only in a reorganisation.
    page.on("change", () => this.#isWaiting && this.#readReceipt());
    page.on("resync reorg", () => this.#readReceipt());
    page.on("tip", () => this.#onTip());
    page.on("reload", () => this.#showCall());
    page.every(OVERDUE_POLL_S, () => this.#poll());
  }

  get #isWaiting() {
    return this.#call !== null && this.#call.receipt.height === null;
  }

  /** Offers the keys that can sign: the browser's own if it `isUsable`, and those of a development network. */
  offerSenders(status, isUsable) {
    this.#status = status;
    const developmentKeys = Array.from({ length: status.development ? DEVELOPMENT_KEYS : 0 }, (_, key) => [key, `as key ${key}`]);
    const senders = [...(identity.node && isUsable ? [[OWN_KEY, "with your key"]] : []), ...developmentKeys];
    if (this.#sender.options.length !== senders.length) this.#sender.replaceChildren(...senders.map(([value, label]) => h("option", { value }, label)));
    this.#sender.hidden = senders.length < 2;
    this.#send.hidden = senders.length === 0;
  }

  /** Makes "Send" look plain while it would only repeat a call. It still works, because some actions are meant to be repeated. */
  #markSent(isSent) {
    this.#send.classList.toggle("sent", isSent);
  }

  submit() {
    if (!this.#send.disabled && !this.#send.hidden) whileBusy(this.#send, () => this.#sendCall()).then(() => this.reveal());
  }

  async #sendCall() {
    const { name: app, live } = this.page;
    const changes = live.changes;
    this.#call = this.#warning = null;
    this.#markSent(false);
    this.report(h("p", null, "Sending …"));
    try {
      const values = this.#shorten(await this.readValues());
      this.#sentFields = this.form.snapshot();
      const sender = this.#sender.value;
      const txid = await (sender === OWN_KEY ? identity.node.app(app).send(this.name, values) : call("dev_callapp", app, this.name, values, Number(sender)));
      this.#call = { txid, receipt: { status: "pending", height: null } };
      this.#showCall();
      // The call's block may have arrived before the answer.
      if (live.changes !== changes) this.#readReceipt();
    } catch (error) {
      if (!error.txid) return this.report(problem("Not sent: ", withNames(reasonOf(error))));
      this.#call = { txid: error.txid, receipt: { height: null, doubt: "Possibly sent: the node has not answered. Wait here before you send it again." } };
      this.#showCall();
    }
  }

  /** Leaves out the arguments that equal their defaults, if a memo could not hold them all. */
  #shorten(values) {
    if (new TextEncoder().encode(writeJson(values)).length <= ARGUMENT_BYTES) return values;
    return Object.fromEntries(Object.entries(values).filter(([name, value]) => writeJson(value) !== writeJson(this.schema.properties[name].default)));
  }

  #onTip() {
    const hadWarning = this.#warning !== null;
    this.#warning = null;
    if (hadWarning) this.#showCall();
    // A call that an empty block has passed over may have been dropped. The first such block may only have been too early.
    if (this.#isWaiting && (this.#call.tips = (this.#call.tips ?? 0) + 1) % 3 === 0) this.#readReceipt();
  }

  /** Repeats a read that has failed, and looks for the node's warning while no block comes. */
  async #poll() {
    const { live } = this.page;
    if (!this.#isWaiting || live.state !== "live") return;
    const isOverdue = !this.#status.dev && Date.now() - live.tipMs >= 1_000 * OVERDUE_BLOCKS * this.#status.spacing;
    if (isOverdue || this.#call.isUnread || this.#call.receipt.doubt) this.#readReceipt();
    if (!isOverdue) return;
    const status = await this.page.get("status").catch(() => null);
    if (status !== null) this.#warning = miningWarning(status);
    this.#showCall();
  }

  async #readReceipt() {
    const sent = this.#call;
    if (sent === null) return;
    const attempt = (sent.attempt = (sent.attempt ?? 0) + 1);
    const receipt = await this.page.get(`${this.path}/receipts/${sent.txid}`).catch((error) => ({ error }));
    if (attempt !== sent.attempt) return;
    const { error } = receipt;
    sent.isUnread = error !== undefined;
    if (!error) sent.receipt = receipt;
    else if (error.status === 404) sent.receipt = { height: null, doubt: "Not recorded: the node does not have what you sent. Another node may still have it, so if you send it again, it could count twice." };
    else if (error.status && error.status !== 429 && sent.receipt.height === null) sent.receipt = { height: null, doubt: `Sent, but the outcome is not known yet: ${error.message}` };
    this.#showCall();
  }

  #showCall() {
    if (this.#call === null) return;
    const { txid, receipt } = this.#call;
    const { status, reason, result, height, blockhash, doubt } = receipt;
    const isEdited = this.form.snapshot() !== this.#sentFields;
    const words = isEdited ? EDITED_WORDS : STATUS_WORDS;
    const isPending = status === "pending";
    this.#markSent(!isEdited && (isPending || status === "done"));
    this.report(
      doubt ? problem(withNames(doubt)) : h("p", { class: `verdict ${status}${isEdited ? " earlier" : ""}` }, statusBadge(status), " ", h("span", null, reason ? withNames(reason) : words[status])),
      isPending && this.#warning && h("p", { class: "warning" }, this.#warning),
      status === "done" && result !== null && framed(shape(result)),
      isPending && this.#status.development && this.#mineButton(),
      details(h("p", null, transactionLink(txid), height !== null && [" in block ", heightLink(height, blockhash)], " ", h("a", { href: `api/v1/${this.path}/receipts/${txid}` }, "JSON"))),
    );
  }

  #mineButton() {
    const mineOne = async () => call("generatetoaddress", 1, (await this.page.get("status")).development.payee);
    const mine = () => mineOne().catch((error) => this.report(problem(`No block was mined: ${error.message}`)));
    return h("div", { "data-key": "mine" }, button("Mine a block", mine));
  }
}

/** Returns why a form was not sent, in words for a participant. */
export function reasonOf(error) {
  if (error instanceof FieldError) return `${error.message}.`;
  if (error.name === "CallError") return error.reason;
  if (error.reason === "bad-tx-balance") return "you do not have enough coins.";
  // The error's own advice is to reload the page, which would erase the form.
  if (error.isTransient && !error.code) return "the node does not answer. Check your connection, and try again.";
  return /^unknown-sender: .* was revoked/.test(error.message) ? "your card was revoked. Ask the organiser for a new one." : error.message;
}

export class ViewItem extends Item {
  /** The arguments of the result that is shown, or null. */
  #values = null;
  #attempt = 0;
  #answer = null;

  constructor(page, name) {
    super(page, name, h("button", { class: "button primary" }, "Show"));
    page.on("reload", () => this.#answer && this.#show());
  }

  update(schema) {
    if (!super.update(schema)) return;
    this.#values = this.#answer = null;
    this.#attempt += 1;
    this.report(schema.required.length === 0 && this.#link({}));
  }

  /** A view's link has no fields, so it needs the required arguments even if they are empty. */
  sharedValues() {
    const changed = super.sharedValues();
    return Object.fromEntries(Object.entries(this.form.values()).filter(([name]) => Object.hasOwn(changed, name) || this.schema.required.includes(name)));
  }

  async submit() {
    try {
      this.#values = await this.readValues();
      await this.refresh();
    } catch (error) {
      this.#answer = null;
      if (error instanceof FieldError) this.#values = null;
      this.report(problem("Not shown: ", withNames(reasonOf(error))));
    }
    this.reveal();
  }

  /** Reads the shown result again. Returns false if that is worth repeating, and throws if the node is unreachable. */
  async refresh() {
    if (this.#values === null) return true;
    const attempt = (this.#attempt += 1);
    const path = `${this.path}/views/${this.name}?${queryOf(this.schema, this.#values)}`;
    const answer = await this.page.getOrError(path);
    if (attempt !== this.#attempt) return true;
    this.#answer = { ...answer, path };
    this.#show();
    return !answer.error || answer.error.status === 400;
  }

  #show() {
    const { result, error, path } = this.#answer;
    this.report(error ? problem(withNames(error.message)) : framed(shape(result)), this.#link(this.#values, !error && path));
  }

  #link(values, path = null) {
    return h("p", { class: "sources" }, h("a", { href: linkTo(this.page.name, this.name, this.schema, values) }, "Open on a page of its own"), path && h("a", { href: `api/v1/${path}` }, "Data for programs"));
  }
}

/** Returns an empty list that an update of the page leaves alone. `fillList` then puts items into it. */
export const itemList = (id) => h("ol", { class: "forms", id, "data-live": id });

/** Makes the list with this id have these items, if the page shows it. An item that stays keeps the focus. */
export function fillList(id, items) {
  const list = document.getElementById(id);
  if (list === null) return;
  for (const child of [...list.children]) if (!items.some((item) => item.element === child)) child.remove();
  items.forEach((item, index) => list.children[index] !== item.element && list.insertBefore(item.element, list.children[index] ?? null));
}
