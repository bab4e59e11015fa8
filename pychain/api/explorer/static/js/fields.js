/**
 * The controls for one parameter. A field is {element, draft(), find(path)}, where `find` returns the control that a
 * FieldError's path leads to. values.js explains drafts.
 *
 * No control has a `name`, because a parameter called `dataset` or `remove` would hide that property of the form.
 */

import { h, quiet } from "./dom.js";
import { button } from "./parts.js";
import { emptyDraft, innerOf, isOptional, kindOf, mapParts, partsOf } from "./values.js";

let lastId = 0;
const newId = () => {
  lastId += 1;
  return `field-${lastId}`;
};

/** Returns a field whose text the browser neither corrects, remembers nor sends to a spell checker. */
export const textField = (attributes) =>
  h("input", { autocomplete: "off", autocapitalize: "off", autocorrect: "off", spellcheck: "false", ...attributes });

/**
 * Returns the field for a type, filled with a draft.
 *
 * parameter: the name of the parameter that it belongs to.
 * mayBeEmpty: true within a row or an optional group.
 * isRow: true if it is a whole row, whose label only a screen reader needs.
 */
export function field(schema, draft, { parameter, label, mayBeEmpty = false, isRow = false }) {
  const kind = kindOf(schema);
  const place = {
    parameter,
    label,
    isRow,
    isOptional: isOptional(schema) && !isRow,
    mayBeEmpty: mayBeEmpty || isOptional(schema),
  };
  if (kind === "group") return groupField(schema, draft, place);
  if (kind === "rows") return rowsField(innerOf(schema).items, draft, place);
  if (kind === "bool")
    return choiceField(
      [
        ["true", "Yes"],
        ["false", "No"],
      ],
      draft,
      place,
      "brief",
    );
  return inputField(kind, draft, place);
}

function caption(tag, { label, isRow, isOptional: isMarked }, attributes = {}) {
  return h(tag, { class: isRow ? "unseen" : "caption", ...attributes }, label, isMarked && [" ", quiet("(optional)")]);
}

function inputField(kind, draft, place) {
  const id = newId();
  const special = {
    int: { inputmode: "numeric", placeholder: "Whole number" },
    Address: { list: "names", placeholder: "Name or account address" },
  };
  const input = textField({ id, "data-parameter": place.parameter, ...special[kind] });
  input.value = draft ?? "";
  // An input drops line breaks, which a default may have.
  const shown = input.value;
  // A phone's keyboard adds a blank after each word that it completes.
  const text = () => (input.value === shown ? (draft ?? "") : input.value.trim());
  const leaveEmpty = kind === "str" ? leaveEmptyBox(input, draft === null, place) : null;
  const entry = h(
    "div",
    { class: "entry" },
    input,
    kind === "int" && signButton(input, place),
    leaveEmpty && h("label", { class: "leave-empty" }, leaveEmpty, "Leave empty"),
  );
  const element = h("div", { class: "field" }, caption("label", place, { for: id }), entry);
  return { element, draft: () => (leaveEmpty?.checked ? null : text()), find: () => input };
}

/**
 * Returns the checkbox with which a person sends an empty text. The style sheet shows it once the field was refused.
 */
function leaveEmptyBox(input, isChecked, { label }) {
  const box = h("input", { type: "checkbox", "aria-label": `Leave empty: ${label}` });
  box.checked = isChecked;
  box.addEventListener("input", () => (input.value = ""));
  input.addEventListener("input", () => (box.checked = false));
  return box;
}

/** Some number pads have no minus. */
function signButton(input, { label }) {
  const change = () => {
    const text = input.value.trim();
    input.value = /^[-\u2212\u2013]/.test(text) ? text.slice(1) : `-${text.replace(/^\+/, "")}`;
    input.focus();
  };
  return described(button("+/−", change, "sign"), `+/− Change the sign of ${label}`);
}

function described(control, text) {
  control.setAttribute("aria-label", text);
  control.title = text;
  return control;
}

/**
 * Returns a choice among `options`, each a draft and its content. Radio buttons without a `name` do not form a group,
 * so this function unchecks the others and handles the arrow keys.
 */
export function choiceField(options, draft, place, kind = "") {
  const radios = options.map(([value], index) =>
    h("input", {
      type: "radio",
      value,
      "data-parameter": place.parameter,
      "aria-posinset": index + 1,
      "aria-setsize": options.length,
    }),
  );
  const clear =
    place.mayBeEmpty &&
    described(
      button(
        "Clear",
        () => {
          choose(null);
          radios[0].focus();
        },
        "plain",
      ),
      `Clear ${place.label}`,
    );
  const choose = (chosen) => {
    for (const radio of radios) {
      radio.checked = radio === chosen;
      radio.parentNode.classList.toggle("chosen", radio.checked);
    }
    if (clear) clear.hidden = chosen === null;
  };
  const labels = options.map(([, content], index) =>
    h("label", { class: "choice" }, radios[index], h("div", null, content)),
  );
  const element = h(
    "fieldset",
    { class: "field", role: "radiogroup" },
    caption("legend", place),
    h("div", { class: `options ${kind}` }, labels, clear),
  );
  element.addEventListener("change", (event) => choose(event.target));
  element.addEventListener("keydown", (event) => {
    const step = { ArrowDown: 1, ArrowRight: 1, ArrowUp: -1, ArrowLeft: -1 }[event.key];
    if (!step || !radios.includes(event.target)) return;
    event.preventDefault();
    const next = radios.at((radios.indexOf(event.target) + step) % radios.length);
    choose(next);
    next.focus();
  });
  choose(radios.find((radio) => radio.value === draft) ?? null);
  return { element, draft: () => radios.find((radio) => radio.checked)?.value ?? "", find: () => radios[0] };
}

function groupField(schema, draft, place) {
  const { parameter, mayBeEmpty } = place;
  const fields = new Map(
    partsOf(schema).map((part) => [
      part.key,
      field(part.schema, draft[part.key], { parameter, label: part.label, mayBeEmpty }),
    ]),
  );
  return {
    element: h(
      "fieldset",
      { class: "field" },
      caption("legend", place),
      h(
        "div",
        { class: "group" },
        [...fields.values()].map((each) => each.element),
      ),
    ),
    draft: () => mapParts(schema, (part) => fields.get(part.key).draft()),
    find: ([key, ...rest]) => fields.get(key).find(rest),
  };
}

function rowsField(itemSchema, drafts, place) {
  const list = h("div", { class: "rows" });
  let rows = [];
  const add = described(
    button("Add", () => draw([...draft(), emptyDraft(itemSchema)], rows.length), "plain add"),
    `Add a row to ${place.label}`,
  );
  const draft = () => rows.map((row) => row.draft());
  // The labels have the rows' numbers, so all rows are drawn again after a change.
  const draw = (rowDrafts, focused = null) => {
    rows = rowDrafts.map((each, index) =>
      field(itemSchema, each, {
        parameter: place.parameter,
        label: `${place.label}, row ${index + 1}`,
        mayBeEmpty: true,
        isRow: true,
      }),
    );
    const remove = (index) =>
      described(
        button(
          "Remove",
          () =>
            draw(
              draft().filter((_, other) => other !== index),
              -1,
            ),
          "plain",
        ),
        `Remove row ${index + 1} of ${place.label}`,
      );
    list.replaceChildren(
      ...rows.map((row, index) => h("div", { class: `row ${kindOf(itemSchema)}-row` }, row.element, remove(index))),
    );
    if (focused !== null) (rows[focused]?.element.querySelector("input, button") ?? add).focus();
  };
  // A list that is refused as a whole has only empty rows.
  const find = ([index, ...rest]) =>
    index === undefined ? list.querySelector("input, button") : rows[index].find(rest);
  draw(drafts);
  return { element: h("fieldset", { class: "field" }, caption("legend", place), list, add), draft, find };
}
