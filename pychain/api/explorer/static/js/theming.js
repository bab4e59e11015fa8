/** The button that cycles the themes: the system's, light, dark. The choice is stored. */

const THEMES = ["auto", "light", "dark"];
const NAMES = { auto: "system", light: "light", dark: "dark" };

export function theme(button, picture) {
  const root = document.documentElement;
  const show = () => {
    const chosen = root.dataset.theme ?? "auto";
    picture.setAttribute("href", `#i-${chosen}`);
    button.title = `Colours: ${NAMES[chosen]}`;
    button.setAttribute("aria-label", button.title);
  };
  button.addEventListener("click", () => {
    const next = THEMES[(THEMES.indexOf(root.dataset.theme ?? "auto") + 1) % THEMES.length];
    if (next === "auto") delete root.dataset.theme;
    else root.dataset.theme = next;
    show();
    try {
      if (next === "auto") localStorage.removeItem("theme");
      else localStorage.setItem("theme", next);
    } catch {
      // The browser denies its storage, so the choice lasts only for this page.
    }
  });
  show();
}
