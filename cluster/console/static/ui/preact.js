// Preact with templates instead of JSX, and a way to use state that lives outside of components.
import htm from "../vendor/htm.js";
import { h } from "../vendor/preact.js";
import { useLayoutEffect, useState } from "../vendor/preact-hooks.js";

export { Fragment, render } from "../vendor/preact.js";
export * from "../vendor/preact-hooks.js";
export const html = htm.bind(h);

/** A value that components can watch with `useStore`. */
export class Store {
  listeners = new Set();

  constructor(value) {
    this.value = value;
  }

  set(value) {
    this.value = value;
    for (const listener of [...this.listeners]) listener();
  }
}

/** Returns the value of a store, and renders the component again when it changes. */
export function useStore(store) {
  const [, setCount] = useState(0);
  const rendered = store.value;
  useLayoutEffect(() => {
    const listener = () => setCount((count) => count + 1);
    store.listeners.add(listener);
    if (store.value !== rendered) listener();
    return () => store.listeners.delete(listener);
  }, [store]);
  return rendered;
}

/** Loads the stylesheet that has the name of a module: `await loadStyles(import.meta.url)`. */
export function loadStyles(moduleUrl) {
  return new Promise((onload, onerror) => {
    const href = moduleUrl.replace(/\.js$/, ".css");
    document.head.append(Object.assign(document.createElement("link"), { rel: "stylesheet", href, onload, onerror }));
  });
}
