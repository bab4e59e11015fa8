/** The form of an action or a view, built from its JSON Schema. It keeps what was typed only in memory. */

import { h } from "./dom.js";
import { choiceField, field } from "./fields.js";
import { identity } from "./identity.js";
import { writeJson } from "./json.js";
import { addressOf, nameOf } from "./names.js";
import { framed, shape } from "./shapes.js";
import { coverLastTap } from "./taps.js";
import { FieldError, firstDraft, fitDraft, isEmpty, labelOf, readDraft } from "./values.js";

/** Returns the address that a typed name or address stands for, or null. */
export function findAddress(schema, text) {
  const address = addressOf(text).toLowerCase();
  if (!new RegExp(schema.pattern).test(address)) return null;
  try {
    // Only a node with `--web` serves the code for the checksum. On other nodes, the call itself is refused.
    identity.client?.decodeAddress(address.slice(0, address.lastIndexOf("1")), address);
    return address;
  } catch {
    return null;
  }
}

export class ParameterForm {
  element;
  #fields = h("div", { class: "fields" });
  #given = new Map();
  #drawn = null;
  /** For each parameter, its `schema`, its `field`, and the `first` draft of that field as JSON. */
  #parameters = new Map();

  /** `buttons` follow the fields. `onSubmit` is called for the first of them, and for Enter. */
  constructor(buttons, onSubmit) {
    this.element = h("form", { novalidate: true }, this.#fields, h("div", { class: "buttons" }, buttons));
    this.element.addEventListener("submit", (event) => {
      event.preventDefault();
      this.#unmark();
      onSubmit();
    });
    this.element.addEventListener("input", () => this.#unmark());
  }

  /**
   * Shows the fields of a method, and returns true if they have changed. Typed text stays if its parameter remains.
   *
   * given: the values of a link by parameter. One value is fixed, and several are a choice.
   */
  update(schema, given = new Map()) {
    const content = writeJson([schema.properties, [...given]]);
    // An address in a default or in the link is shown by its name, which may arrive later.
    const drawn = content + content.match(/[a-z0-9]{60,}/g)?.map(nameOf);
    if (drawn === this.#drawn) return false;
    const focused = this.element.contains(document.activeElement) && document.activeElement.dataset.parameter;
    this.#drawn = drawn;
    this.#given = given;
    this.#parameters = new Map(
      Object.entries(schema.properties).map(([name, type]) => [name, this.#build(name, type)]),
    );
    this.#fields.replaceChildren(...[...this.#parameters.values()].map((each) => each.field.element));
    if (focused)
      [...this.#fields.querySelectorAll("input")].find((input) => input.dataset.parameter === focused)?.focus();
    return true;
  }

  #build(name, schema) {
    const [old, values, place] = [
      this.#parameters.get(name),
      this.#given.get(name),
      { parameter: name, label: labelOf(name) },
    ];
    const exact = (value) => shape(value, { schema, isExact: true });
    if (values?.length === 1) {
      return {
        schema,
        field: {
          element: h(
            "div",
            { class: "field fixed" },
            h("div", { class: "caption" }, place.label),
            framed(exact(values[0])),
          ),
        },
      };
    }
    if (values) {
      const options = values.map((value, index) => [String(index), withoutLinks(h("div", null, exact(value)))]);
      return { schema, field: choiceField(options, old?.field.draft() ?? "", place) };
    }
    const first = firstDraft(schema, nameOf);
    const isTyped = old !== undefined && writeJson(old.field.draft()) !== old.first;
    return {
      schema,
      first: writeJson(first),
      field: field(schema, isTyped ? fitDraft(schema, old.field.draft()) : first, place),
    };
  }

  /** True if there are fields, and all of them are still as empty as they began. */
  get isBlank() {
    const isUntouched = ({ schema, first, field: each }) =>
      first !== undefined && writeJson(each.draft()) === first && isEmpty(schema, each.draft());
    return this.#parameters.size > 0 && [...this.#parameters.values()].every(isUntouched);
  }

  /** Returns the content of all fields as one text, for comparing it with a later one. */
  snapshot() {
    return writeJson([...this.#parameters.values()].map((each) => each.field.draft?.() ?? null));
  }

  /** Calls `listener` whenever a person may have changed a field. Buttons and arrow keys cause no `input` event. */
  onEdit(listener) {
    for (const kind of ["input", "change", "click", "keydown"]) this.#fields.addEventListener(kind, listener);
  }

  /** Returns all arguments. Throws a FieldError, and marks and focuses its field. */
  values() {
    return this.#read([...this.#parameters.keys()]);
  }

  /** Like `values`, but returns only the arguments whose fields were changed. */
  changedValues() {
    const isChanged = ({ schema, first, field: each }) =>
      writeJson(each.draft()) !== first && !(isEmpty(schema, each.draft()) && isEmpty(schema, JSON.parse(first)));
    return this.#read([...this.#parameters].filter(([, parameter]) => isChanged(parameter)).map(([name]) => name));
  }

  #read(names) {
    try {
      return Object.fromEntries(names.map((name) => [name, this.#readOne(name)]));
    } catch (error) {
      const control =
        error instanceof FieldError ? this.#parameters.get(error.path[0]).field.find(error.path.slice(1)) : null;
      if (control?.type === "text") control.setAttribute("aria-invalid", "true");
      control?.focus();
      throw error;
    }
  }

  #readOne(name) {
    const [{ schema, field: each }, values] = [this.#parameters.get(name), this.#given.get(name)];
    if (!values) return readDraft(name, schema, each.draft(), findAddress);
    if (values.length === 1) return values[0];
    if (each.draft() === "")
      throw new FieldError({ path: [name], labels: [labelOf(name)] }, "needs a choice. Tap one of the answers");
    return values[Number(each.draft())];
  }

  #unmark() {
    for (const control of this.element.querySelectorAll("[aria-invalid]")) control.removeAttribute("aria-invalid");
  }
}

/** A tap on a name within a choice must choose it. The name keeps its look, which no text can have. */
function withoutLinks(element) {
  for (const link of element.querySelectorAll("a")) link.removeAttribute("href");
  return element;
}

/** Disables a button while `work` runs. A disabled button loses the focus, so it gets the focus back. */
export async function whileBusy(button, work) {
  button.disabled = true;
  try {
    await work();
  } finally {
    button.disabled = false;
    coverLastTap();
    if (document.activeElement === document.body) button.focus({ preventScroll: true });
  }
}
