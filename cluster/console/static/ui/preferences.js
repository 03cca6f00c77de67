// The user's choice of theme and time zone, which the browser stores.
import { zone } from "./format.js";
import { Store } from "./preact.js";

const system = matchMedia("(prefers-color-scheme: dark)");

function showsDark() {
  const { theme } = document.documentElement.dataset;
  return theme === "dark" || (theme !== "light" && system.matches);
}

export const isDark = new Store(showsDark());
system.addEventListener("change", () => isDark.set(showsDark()));

/** Shows the other theme. If that is the system's, the page follows the system again. */
export function toggleTheme() {
  const theme = isDark.value !== system.matches ? "system" : isDark.value ? "light" : "dark";
  localStorage.setItem("theme", theme);
  document.documentElement.dataset.theme = theme;
  isDark.set(showsDark());
}

/** Shows times in "local" time or in "utc". */
export function chooseZone(name) {
  localStorage.setItem("zone", name);
  zone.set(name);
}
