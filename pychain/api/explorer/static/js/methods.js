/**
 * An action or a view as an item of a list: its form, and the outcome of its last use. An item draws itself, and lasts
 * as long as its page, so that an update does not erase what was typed.
 */

import { call } from "./buttons.js";
import { h, patch } from "./dom.js";
import { ParameterForm, whileBusy } from "./forms.js";
import { identity } from "./identity.js";
import { parseJson, writeJson } from "./json.js";
import { linkTo, queryOf } from "./links.js";
import { loadNames } from "./names.js";
import { isUnderWay, orders, reasonOf } from "./orders.js";
import { button, details, heightLink, transactionLink } from "./parts.js";
import { docstring, framed, shape, withNames } from "./shapes.js";
import { share } from "./share.js";
import { askBeforeSending, noteOf, sendOrder, stateBadge } from "./tray.js";
import { FieldError, hasAddress, labelOf } from "./values.js";

const DEVELOPMENT_KEYS = 10;
const OWN_KEY = "own";
/** The bytes of a memo that remain for the arguments of a call with the longest names. */
const ARGUMENT_BYTES = 440;
const STATUS_WORDS = {
  pending: "Sent, and waiting to be saved. Please wait a moment.",
  done: "It has arrived and is saved. You do not need to send it again.",
};
const EDITED_WORDS = {
  pending: "What you sent before is waiting to be saved. Your changes are not sent yet.",
  done: "What you sent before is saved. Your changes are not sent yet.",
};
const BLANK = "You have filled in nothing. An empty form may replace what you have sent before.";

const problem = (...parts) => h("p", { class: "problem" }, parts);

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

  /** Returns the form's arguments. It reads the names only if the form is refused, because a typed name may be new. */
  async readValues() {
    try {
      return this.form.values();
    } catch (error) {
      if (this.page.live.status?.closed === false || !hasAddress(this.schema)) throw error;
    }
    const fields = this.form.snapshot();
    await loadNames();
    if (this.form.snapshot() !== fields) throw new Error("the form has changed meanwhile. Try again.");
    return this.form.values();
  }

  sharedValues() {
    return this.form.changedValues();
  }

  #share() {
    try {
      share(
        labelOf(this.name),
        this.#isAlone ? location.hash : linkTo(this.page.name, this.name, this.schema, this.sharedValues()),
      );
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
  /** The `id` of the order that this form has placed last, and the `fields` as a snapshot. Or null. */
  #sent = null;

  constructor(page, name, isAlone = false) {
    const send = h("button", { class: "button primary" }, "Send");
    const sender = h("select", { "data-sender": true, "aria-label": "Sender" });
    super(page, name, [send, sender], isAlone);
    this.#send = send;
    this.#sender = sender;
    this.form.onEdit(() => this.#showCall());
    page.on("reload orders", () => this.#showCall());
  }

  get hasSent() {
    return this.#sent !== null;
  }

  #forgetOrder(...outcome) {
    this.#sent = null;
    this.#markSent(false);
    this.report(...outcome);
  }

  /** Offers the keys that can sign: the browser's own if it `isUsable`, and those of a development network. */
  offerSenders(status, isUsable) {
    this.#status = status;
    const developmentKeys = Array.from({ length: status.development ? DEVELOPMENT_KEYS : 0 }, (_, key) => [
      key,
      `as key ${key}`,
    ]);
    const senders = [...(identity.node && isUsable ? [[OWN_KEY, "with your key"]] : []), ...developmentKeys];
    if (this.#sender.options.length !== senders.length)
      this.#sender.replaceChildren(...senders.map(([value, label]) => h("option", { value }, label)));
    this.#sender.hidden = senders.length < 2;
    this.#send.hidden = senders.length === 0;
  }

  /**
   * Makes "Send" look plain while it would only repeat a call. It still works, because some actions are meant to be
   * repeated.
   */
  #markSent(isSent) {
    this.#send.classList.toggle("sent", isSent);
  }

  submit() {
    if (!this.#send.disabled && !this.#send.hidden)
      whileBusy(this.#send, () => this.#sendCall()).then(() => this.reveal());
  }

  async #sendCall() {
    try {
      const json = writeJson(this.#shorten(await this.readValues()));
      const fields = this.form.snapshot();
      const signer = this.#sender.value === OWN_KEY ? {} : { developmentKey: Number(this.#sender.value) };
      if (this.form.isBlank && !(await askBeforeSending(BLANK, "Send it empty"))) return;
      const onPlaced = (id) => {
        this.#sent = { id, fields };
        this.#showCall();
      };
      await sendOrder({ kind: "call", app: this.page.name, action: this.name, json, ...signer }, { onPlaced });
    } catch (error) {
      this.#forgetOrder(problem("Not sent: ", withNames(reasonOf(error))));
    }
  }

  /** Leaves out the arguments that equal their defaults, if a memo could not hold them all. */
  #shorten(values) {
    if (new TextEncoder().encode(writeJson(values)).length <= ARGUMENT_BYTES) return values;
    return Object.fromEntries(
      Object.entries(values).filter(
        ([name, value]) => writeJson(value) !== writeJson(this.schema.properties[name].default),
      ),
    );
  }

  /** Shows how the form's fields relate to its last order. The tray shows that order too, and outlasts the page. */
  #showCall() {
    if (this.#sent === null) return;
    const order = orders.find(this.#sent.id);
    const isEdited = this.form.snapshot() !== this.#sent.fields;
    this.#markSent(!isEdited && (order?.state === "pending" || order?.state === "done"));
    if (order === null) return this.report();
    if (isUnderWay(order)) return this.report(h("p", null, "Sending …"));
    const { state, txid, receipt } = order;
    if (state === "unsent" || state === "unclear") return this.report(problem(noteOf(order)));
    const { result = null, height = null, blockhash } = receipt ? parseJson(receipt) : {};
    const words = noteOf(order) ?? (isEdited ? EDITED_WORDS : STATUS_WORDS)[state];
    this.report(
      h(
        "p",
        { class: `verdict ${state}${isEdited ? " earlier" : ""}` },
        stateBadge(order),
        " ",
        h("span", null, words),
      ),
      state === "done" && result !== null && framed(shape(result)),
      state === "pending" && this.#status.development && this.#mineButton(),
      details(
        h(
          "p",
          null,
          transactionLink(txid),
          height !== null && [" in block ", heightLink(height, blockhash)],
          " ",
          h("a", { href: `api/v1/${this.path}/receipts/${txid}` }, "JSON"),
        ),
      ),
    );
  }

  #mineButton() {
    const mineOne = async () => call("generatetoaddress", 1, (await this.page.get("status")).development.payee);
    const mine = () => mineOne().catch((error) => this.report(problem(`No block was mined: ${error.message}`)));
    return h("div", { "data-key": "mine" }, button("Mine a block", mine));
  }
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
    return Object.fromEntries(
      Object.entries(this.form.values()).filter(
        ([name]) => Object.hasOwn(changed, name) || this.schema.required.includes(name),
      ),
    );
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
    this.#attempt += 1;
    const attempt = this.#attempt;
    const path = `${this.path}/views/${this.name}?${queryOf(this.schema, this.#values)}`;
    const answer = await this.page.getOrError(path);
    if (attempt !== this.#attempt) return true;
    this.#answer = { ...answer, path };
    this.#show();
    return !answer.error || answer.error.status === 400;
  }

  #show() {
    const { result, error, path } = this.#answer;
    this.report(
      error ? problem(withNames(error.message)) : framed(shape(result)),
      this.#link(this.#values, !error && path),
    );
  }

  #link(values, path = null) {
    return h(
      "p",
      { class: "sources" },
      h("a", { href: linkTo(this.page.name, this.name, this.schema, values) }, "Open on a page of its own"),
      path && h("a", { href: `api/v1/${path}` }, "Data for programs"),
    );
  }
}

/** Returns an empty list that an update of the page leaves alone. `fillList` then puts items into it. */
export const itemList = (id) => h("ol", { class: "forms", id, "data-live": id });

/** Makes the list with this id have these items, if the page shows it. An item that stays keeps the focus. */
export function fillList(id, items) {
  const list = document.getElementById(id);
  if (list === null) return;
  for (const child of [...list.children]) if (!items.some((item) => item.element === child)) child.remove();
  for (const [index, { element }] of items.entries()) {
    if (list.children[index] !== element) list.insertBefore(element, list.children[index] ?? null);
  }
}
