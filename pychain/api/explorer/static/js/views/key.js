/** `#/key/HEX`, the link that carries a key. This module also has the parts that the wallet's page shares. */

import { get } from "../api.js";
import { h } from "../dom.js";
import { identity } from "../identity.js";
import { loadNames, nameOf } from "../names.js";
import { card, empty, facts, heading, question } from "../parts.js";

const BROWSERS = "Chrome and Edge 137, Firefox 129, Safari and iOS 17, or Samsung Internet 30";

export async function key(page) {
  const show = (...parts) => page.show("Your key", heading("Your key"), parts);
  const obstacle = await findObstacle();
  // The link stays in the address bar, so that it can be copied to a browser that works.
  if (obstacle) return show(obstacle);
  history.replaceState(null, "", "#/wallet");
  try {
    const phrase = await identity.client.phraseFromText(`#/key/${page.name}`);
    const isAnother = identity.phrase === null ? identity.problem !== null : identity.phrase !== phrase;
    if (isAnother && !(await askToReplace(phrase, show))) return dispatchEvent(new Event("hashchange"));
    await identity.adopt(phrase);
  } catch (error) {
    if (error.isTransient) {
      history.replaceState(null, "", `#/key/${page.name}`); // The key is not stored yet, so a reload needs the link.
      return show(card("Your link is not loaded yet", null, empty(sentence(error))));
    }
    return show(card("This link cannot be used", null, empty(sentence(error), h("a", { href: "#/wallet" }, "Paste the link, or enter a recovery phrase"))));
  }
  const status = await get("status").catch(() => null);
  // The wallet's page explains a key that could not be stored, or that may not read.
  if (identity.isTemporary || identity.node === null || status === null) dispatchEvent(new Event("hashchange"));
  else location.replace(status.site ? "site/" : "#/apps");
}

/** Shows both keys, and resolves to true if the person wants the new one. */
async function askToReplace(phrase, show) {
  const { hrp } = await (await fetch("web/login")).json();
  await loadNames().catch(() => {}); // Only a key that may read the chain gets the names.
  const describe = async (words) => {
    const address = identity.client.encodeAddress(hrp, (await identity.client.keyFromPhrase(words)).publicKey);
    return [nameOf(address) && h("div", null, h("strong", null, nameOf(address))), h("span", { class: "hex" }, address)];
  };
  const stored = await describe(identity.phrase).catch(() => sentence(identity.problem));
  const both = facts([["Stored key", stored], ["Key in the link", await describe(phrase)]]);
  const text = "Replacing deletes the stored key. Only its own link or recovery phrase brings it back.";
  return new Promise((resolve) => show(card("This browser has another key", null, both, question(text, "Replace it", "Keep the stored key", resolve))));
}

/** Returns a card that says why this page cannot use a key, or null if it can. */
export async function findObstacle() {
  if (!identity.isOn) return card("This node does not accept keys from browsers", null, empty(["Its operator can start it with ", h("code", null, "pychain node --web")]));
  const url = identity.secureUrl;
  if (!isSecureContext) {
    const remedy = url ? h("a", { class: "button primary", href: url }, "Continue on the secure address") : "Ask the node's operator for its https address.";
    return card("This page needs a secure connection", null, empty("A browser can sign only on a secure page. Nothing was stored.", remedy));
  }
  try {
    await identity.client.devKey(0);
    return null;
  } catch {
    const address = url ? ["Open your link there, or go to ", h("code", null, url.origin)] : "Open your link there.";
    return card("This browser cannot sign", null, empty(`It lacks Ed25519, which needs at least ${BROWSERS}.`, address));
  }
}

export const sentence = ({ message }) => `${message[0].toUpperCase()}${message.slice(1)}.`;
