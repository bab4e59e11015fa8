// Runs before anything is painted. It uses only old syntax, so that it also runs where the modules cannot.
// biome-ignore-all lint: the advice needs newer syntax
"use strict";
try {
  var chosenTheme = localStorage.getItem("theme");
  if (chosenTheme === "light" || chosenTheme === "dark") document.documentElement.dataset.theme = chosenTheme;
} catch (error) {
  // The browser denies its storage, so the system's theme applies.
}
try {
  // These are the newest features that reading needs: lookbehind in Safari, and dialogs in Firefox.
  new RegExp("(?<!a)b");
  if (!window.HTMLDialogElement || !window.structuredClone) throw new TypeError("too old");
} catch (error) {
  document.documentElement.dataset.outdated = "";
}
