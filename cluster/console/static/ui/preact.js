// Preact with templates instead of JSX, and a way to use state that lives outside of components.
import htm from "../vendor/htm.js";
import { h } from "../vendor/preact.js";
import { useLayoutEffect, useState } from "../vendor/preact-hooks.js";

export { Fragment, render } from "../vendor/preact.js";
export * from "../vendor/preact-hooks.js";

/** The path under which a proxy serves the console, such as "/ottla", or "". All other code uses paths without it. */
export const PREFIX = new URL("../..", import.meta.url).pathname.slice(0, -1);

/** Makes elements from a template. It adds the prefix to the paths of links and images. */
export const html = htm.bind((type, props, ...children) => {
  const name = type === "a" ? "href" : type === "img" ? "src" : "";
  const isPath = name && props?.[name]?.startsWith?.("/");
  return h(type, isPath ? { ...props, [name]: PREFIX + props[name] } : props, ...children);
});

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
  return new Promise((onload, reject) => {
    const href = moduleUrl.replace(/\.js$/, ".css");
    const onerror = () => reject(new Error(`the stylesheet ${href} cannot be loaded`));
    document.head.append(Object.assign(document.createElement("link"), { rel: "stylesheet", href, onload, onerror }));
  });
}
