/**
 * `#/app/APP/NAME?ARG=VALUE`: the form of one action, or the result of one view.
 *
 * Anybody can make such a link, so opening it never sends. A view needs no other resource, so that it can be public.
 */

import { ApiError } from "../api.js";
import { blockDates } from "../calls.js";
import { ownRevokedName, sendingObstacle } from "../card.js";
import { h } from "../dom.js";
import { number, splitInvisible, visible } from "../format.js";
import { findAddress } from "../forms.js";
import { identity } from "../identity.js";
import { writeJson } from "../json.js";
import { linkTo, readLink, rememberLink, takeLink } from "../links.js";
import { ActionItem, fillList, itemList } from "../methods.js";
import { loadNames } from "../names.js";
import { button, card, details, empty, heading, heightLink, keyed } from "../parts.js";
import { docstring, framed, isTally, shape, withNames } from "../shapes.js";
import { share } from "../share.js";
import { labelOf, toValue, typeName } from "../values.js";
import { backLink, followVersions, ownCallsCard, readOwnReceipts, warnings } from "./app.js";
import { findObstacle } from "./key.js";

/**
 * Returns links to the views that need only arguments which an action's link has fixed, such as a poll's result.
 * The style sheet shows them when the call is done.
 */
function viewLinks(app, action, given) {
  const links = Object.entries(app.views).map(([name, view]) => {
    const isFixed = (parameter) =>
      given.get(parameter)?.length === 1 &&
      typeName(action.properties[parameter]) === typeName(view.properties[parameter]);
    if (!view.required.every(isFixed)) return null;
    const values = Object.fromEntries(
      Object.keys(view.properties)
        .filter(isFixed)
        .map((parameter) => [parameter, given.get(parameter)[0]]),
    );
    return h("a", { class: "button primary", href: linkTo(app.name, name, view, values) }, `See “${labelOf(name)}”`);
  });
  return h("p", { class: "onward" }, links);
}

/** Returns true if a call has each argument that a link has fixed, such as the name of a poll. */
function fitsLink({ arguments: values }, schema, given) {
  // A call has the keys of a record in alphabetical order, and may leave out a default.
  const sent = (parameter) =>
    writeJson(
      toValue(
        schema.properties[parameter],
        values[parameter] ?? schema.properties[parameter].default ?? null,
        (_, text) => text,
      ) ?? null,
    );
  return [...given].every(([parameter, allowed]) => allowed.length > 1 || writeJson(allowed[0]) === sent(parameter));
}

/** Returns the question that a view's result answers: the docstring of the only action, or else of the view. */
function questionOf(app, view) {
  const actions = Object.values(app.actions);
  const text = (actions.length === 1 && actions[0].description) || app.views[view]?.description;
  return docstring(text?.split("\n\n")[0]);
}

/** Returns the sum of a result that counts something, such as answers. Returns null for other results. */
function totalOf(result) {
  const counts = isTally(result) ? Object.values(result) : null;
  if (!counts?.every((each) => typeof each === "bigint" || Number.isInteger(each))) return null;
  return h(
    "span",
    { class: "total" },
    "Total ",
    h("strong", null, number(counts.reduce((sum, each) => sum + BigInt(each), 0n))),
  );
}

export function method(page) {
  const path = `apps/${encodeURIComponent(page.name)}`;
  const title = visible(labelOf(page.part));
  /** The application's details, or null if this browser may not read them. They are read again if `isOutdated`. */
  let app = null,
    isOutdated = true,
    isUnknownApp = false;
  let item = null,
    isRemembered = false;
  const dateOf = blockDates(page);
  const isAction = () => app !== null && Object.hasOwn(app.actions, page.part);
  const show = (subject, ...parts) => page.show(title, keyed("heading", heading(title, subject)), parts);

  /** Returns the card that asks for a key, or null. The next card that is scanned then leads back here. */
  const askForKey = async () => {
    if (!isRemembered && !page.isEnded && (identity.node === null || ownRevokedName() !== null)) {
      rememberLink(location.hash);
      isRemembered = true;
    }
    return (identity.node === null && (await findObstacle())) || sendingObstacle(takeLink);
  };

  const home = () => h("p", { class: "sub" }, backLink(app));
  const showWrongLink = (subject, problem, advice = "Ask whoever gave it to you for a new one.") =>
    show(
      subject,
      card(
        "This link is wrong",
        null,
        empty(h("span", { class: "problem" }, splitInvisible(problem).join("")), advice),
      ),
    );

  /** Explains that the node has neither an action nor a view of this name. */
  const showMissing = () => {
    if (isUnknownApp)
      return showWrongLink(
        null,
        `There is no application "${page.name}" here.`,
        "Ask the organiser whether it has been published.",
      );
    if (app.error) return show(home(), warnings(app));
    const problem = `${labelOf(app.name)} has no form or result "${page.part}" at the moment.`;
    return showWrongLink(home(), problem, "Its question may be closed. The link above leads to the present forms.");
  };

  const showAction = async ({ hasNames = false } = {}) => {
    const [schema, status] = [app.actions[page.part], await page.live.readStatus()];
    let given;
    try {
      given = readLink(schema, page.parameters, findAddress);
    } catch (error) {
      // The link may have a name that this page has not read yet.
      if (status.closed && !hasNames) return loadNames().then(() => showAction({ hasNames: true }));
      return showWrongLink(home(), `Nothing can be sent, because ${error.message}.`);
    }
    const obstacle = identity.isOn ? await askForKey() : status.development ? null : await findObstacle();
    item ??= new ActionItem(page, page.part, true);
    item.update(schema, given);
    item.offerSenders(status, obstacle === null);
    // Once the form has sent something, it shows the outcome itself. It also works if earlier calls cannot be read.
    // Only the application knows whether a call replaces the ones before it, so no earlier call is shown.
    const selectLast = (calls) =>
      calls
        .filter(({ action }) => action === page.part)
        .slice(0, 1)
        .filter((call) => fitsLink(call, schema, given));
    const readEarlier = () =>
      readOwnReceipts((resource, parameters) => page.get(resource, parameters), app, null, selectLast);
    const earlier = item.hasSent || obstacle ? [] : await readEarlier().catch(() => []);
    const sharing = h("p", { class: "note" }, "“Share” passes this form on to other people, without your answers.");
    const form = keyed(
      "form",
      h("section", { class: "card alone" }, itemList("action"), viewLinks(app, schema, given), sharing),
    );
    show(home(), docstring(app.description), warnings(app), obstacle, ownCallsCard(app, earlier, dateOf), form);
    if (!page.isEnded) fillList("action", [item]);
  };

  const showView = async () => {
    const resource = `${path}/views/${encodeURIComponent(page.part)}?${page.parameters}`;
    const { result, height, blockhash, error } = await page.getOrError(resource);
    const given = [...page.parameters].map(([name, text]) =>
      h("span", { class: "given" }, h("span", null, visible(labelOf(name))), " ", shape(text)),
    );
    const subject = h("p", { class: "sub" }, given);
    if (error) {
      // The link may be meant for an action, so the node's complaint about a view's name or query would mislead.
      const mayBeAction = [400, 404].includes(error.status);
      // Unless the page logs in with cards, a request for a hidden application would cause a password prompt.
      const usesCards = identity.isOn && !identity.usesPassword;
      if (mayBeAction && app === null && !isUnknownApp && usesCards) {
        // A card may have logged in since the application was found to be hidden.
        app = await page.get(path).catch(nullIfHidden);
        if (isAction()) return showAction();
        // Only a form's link repeats an argument, so the login is what is missing.
        if (app === null && !isUnknownApp && new Set(page.parameters.keys()).size < page.parameters.size)
          throw new ApiError(401, error.message);
      }
      const isMissing = mayBeAction && (isUnknownApp || (app !== null && !Object.hasOwn(app.views, page.part)));
      if (isMissing) showMissing();
      else
        show(
          subject,
          h("section", { class: "card" }, empty(h("span", { class: "problem" }, withNames(error.message)))),
          app && backLink(app),
        );
      isOutdated ||= isMissing || error.status === 404;
      if (error.status === 429 || error.status >= 500) throw error;
      return;
    }
    const tools = [
      app && keyed("back", backLink(app)),
      app &&
        keyed(
          "share",
          button("Share", () => share(title, location.hash)),
        ),
      h("a", { href: `api/v1/${resource}` }, "Data for programs"),
    ];
    show(
      h("p", { class: "sub" }, given, totalOf(result)),
      app && questionOf(app, page.part),
      keyed("result", h("section", { class: "card stage" }, framed(shape(result)))),
      keyed(
        "tools",
        h(
          "div",
          { class: "tools" },
          tools,
          details(h("p", null, `${page.name}.${page.part}, computed at block `, heightLink(height, blockhash))),
        ),
      ),
    );
  };

  const nullIfHidden = (error) => {
    isUnknownApp = error.status === 404;
    if ([401, 403, 404].includes(error.status)) return null;
    isOutdated = true;
    throw error;
  };

  const refresh = page.refresher(async () => {
    if (isOutdated) {
      isOutdated = isUnknownApp = false;
      // The state is still "locked" for a moment after a card has logged in.
      const isOutsider = page.live.state === "locked" && !identity.node?.name;
      app = isOutsider ? null : await page.get(path).catch(nullIfHidden);
    }
    try {
      await (isAction() ? showAction() : showView());
    } catch (error) {
      const obstacle = error.status === 401 && identity.isOn && (await askForKey());
      if (!obstacle) throw error;
      show(
        null,
        obstacle,
        !isSecureContext &&
          h("a", { href: `#/wallet?${new URLSearchParams({ next: location.hash.slice(2) })}` }, "Use an API password"),
      );
    }
  });
  const reread = () => {
    isOutdated = true;
    refresh();
  };
  page.on("resync reload manifest", reread);
  page.on("change", () => (isAction() && item?.hasSent) || refresh());
  followVersions(page, () => app, reread);
  // An outsider has no event stream.
  page.poll(reread, () => page.live.state === "locked");
}
