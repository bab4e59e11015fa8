/**
 * Makes a double tap count as one tap, on all pages.
 *
 * A tap often changes the layout, so the second one could land on any control. An invisible cover therefore lies under
 * the finger for a moment. A key has no position, so a button also ignores a repeated activation during that moment.
 */

import { h } from "./dom.js";

/** Systems count two clicks as a double click for up to 500 ms, and a finger can be slower. */
const DOUBLE_TAP_MS = 700;
/**
 * People page through a list and mine blocks with quick clicks, so those links and the development buttons are left
 * out.
 */
const CONTROLS = "button:not(.controls [type=button]), a:not([rel])";

const cover = h("div", { class: "tap-cover" });
/** The button that was used last, until the person does something else. */
let used = null;
let hasPosition = false;
/** Ends the moment in which a second tap is ignored. It is null outside of such a moment. */
let timer = null;

export function ignoreSecondTaps() {
  addEventListener("click", onClick, { capture: true });
  // This runs after the control's own listeners, which may have opened a dialog.
  addEventListener("click", (event) => event.target.closest?.(CONTROLS) && coverLastTap());
  addEventListener("change", () => (used = null), { capture: true });
  addEventListener(
    "keydown",
    (event) => {
      if (event.key !== "Enter" && event.target !== used) used = null;
    },
    {
      capture: true,
    },
  );
  cover.addEventListener("mousedown", (event) => event.preventDefault()); // The focus stays where it is.
}

function onClick(event) {
  const control = event.target.closest?.(CONTROLS) ?? null;
  if (event.target === cover || (timer !== null && control !== null && control === used)) {
    event.preventDefault();
    event.stopPropagation();
    return;
  }
  used = control?.matches("button") ? control : null;
  hasPosition = control !== null && event.detail > 0;
  Object.assign(cover.style, { left: `${event.clientX}px`, top: `${event.clientY}px` });
}

/** Covers the place of the last tap for a moment. Call it when the result of a tap appears later than the tap. */
export function coverLastTap() {
  if (hasPosition) (document.querySelector("dialog[open]") ?? document.body).append(cover);
  else cover.remove();
  clearTimeout(timer);
  timer = setTimeout(() => {
    cover.remove();
    timer = null;
  }, DOUBLE_TAP_MS);
}
