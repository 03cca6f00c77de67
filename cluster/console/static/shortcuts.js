// Keyboard shortcuts, and the dialog that lists them.
import { Facts } from "./ui/components.js";
import { Dialog } from "./ui/dialog.js";
import { navigate } from "./ui/location.js";
import { html, useEffect, useState } from "./ui/preact.js";

/** A button that lists the shortcuts, which work while it is rendered. sections: those of the navigation. */
export function Shortcuts({ sections }) {
  const [isOpen, setOpen] = useState(false);
  useEffect(() => {
    let afterG = false;
    function onKey(event) {
      if (event.ctrlKey || event.metaKey || event.altKey || event.target.closest("input, select, textarea, dialog")) return;
      const section = afterG && sections.find((each) => each.key === event.key);
      afterG = !afterG && event.key === "g";
      if (section) navigate(section.href);
      else if (event.key === "?") setOpen(true);
      else if (event.key === "/") document.querySelector("[data-search]")?.focus();
      else return;
      event.preventDefault();
    }
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, [sections.length]);
  const items = [
    [html`<kbd>/</kbd>`, "Search on this page"],
    [html`<kbd>?</kbd>`, "This list"],
    ...sections.map((each) => [html`<kbd>g</kbd> <kbd>${each.key}</kbd>`, each.label]),
  ];
  return html`<button type="button" class="quiet optional" aria-label="Keyboard shortcuts" title="Keyboard shortcuts"
      onClick=${() => setOpen(true)}>?</button>
    ${isOpen && html`<${Dialog} title="Keyboard shortcuts" onClose=${() => setOpen(false)}><${Facts} items=${items} /><//>`}`;
}
