// Runs before the first paint, so that a dark page does not start white. A page that comes from another node has the
// user's preferences in its fragment, because the browser stores them for each origin.
{
  const passed = new URLSearchParams(location.hash.slice(1));
  for (const name of ["theme", "zone"]) if (passed.get(name)) localStorage.setItem(name, passed.get(name));
  document.documentElement.dataset.theme = localStorage.getItem("theme") ?? "system";
}

// The page shows its error unless this says that it is loading, so the error also appears if this script is missing.
document.documentElement.classList.add("is-loading");
addEventListener("error", ({ target }) => {
  if (target === window || target instanceof HTMLScriptElement) document.documentElement.classList.remove("is-loading");
}, { capture: true });
