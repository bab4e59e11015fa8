/** "Share": a link as text, and as a QR code that fills the screen. */

import { h, quiet } from "./dom.js";
import { identity } from "./identity.js";
import { button, copyButton } from "./parts.js";
import { TIMEOUT_MS } from "./requests.js";

/** The node draws no longer text, because no phone could scan that code from a screen. */
const MAX_LINK_BYTES = 2_000;
const LOOPBACK = /^(localhost|.*\.localhost|127\.[\d.]+|0\.0\.0\.0|\[::1?\])$/;

/**
 * Shows a link until the person closes it. It has this page's own host, because a browser keeps a key for each host.
 */
export function share(title, fragment) {
  const link = new URL(fragment, location.origin + location.pathname).href;
  const warning =
    "Phones cannot open this link, because its address works only on this computer. Open this page at the " +
    "address that is on the cards, and share it from there.";
  const dialog = h(
    "dialog",
    { class: "sharing", "aria-label": `Link to ${title}` },
    h(
      "header",
      null,
      h("h2", null, title),
      quiet("Scan this code with your phone's camera app."),
      button("Close", () => dialog.close()),
    ),
    LOOPBACK.test(location.hostname) && h("p", { class: "warning" }, warning),
    code(link),
    h("footer", null, h("p", { class: "hex" }, breakable(link)), copyButton(link, "Copy the link")),
  );
  const close = () => dialog.close();
  addEventListener("hashchange", close);
  dialog.addEventListener("close", () => {
    removeEventListener("hashchange", close);
    dialog.remove();
  });
  document.body.append(dialog);
  dialog.showModal();
}

/** Returns the pieces of a link, so that a line breaks between them and not within a word. */
const breakable = (link) => link.split(/(?<=[/?&])/).map((piece) => [piece, h("wbr")]);

function code(link) {
  const problem = (text) => h("p", { class: "code problem", role: "alert" }, text);
  if (link.length > MAX_LINK_BYTES)
    return problem("This link is too long for a QR code. Copy it, or share shorter values.");
  const image = h("img", {
    class: "code",
    src: `api/v1/qr?${new URLSearchParams({ text: link })}`,
    alt: "The link as a QR code",
  });
  const fail = () => {
    image.replaceWith(problem("The node has not sent the QR code. Close this, and try again."));
    // An image cannot renew a login that has expired.
    identity.node?.logIn().catch(() => {});
  };
  const timer = setTimeout(fail, TIMEOUT_MS);
  image.addEventListener("load", () => clearTimeout(timer));
  image.addEventListener("error", () => {
    clearTimeout(timer);
    fail();
  });
  return image;
}
