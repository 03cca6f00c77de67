// Dialogs for actions, and short messages about their results.
import { ApiError } from "./api.js";
import { Failure, Field, ToneIcon } from "./components.js";
import { sentence } from "./format.js";
import { refreshLive } from "./live.js";
import { html, Store, useId, useLayoutEffect, useRef, useState, useStore } from "./preact.js";

const TOAST_MS = 6000;
const TOASTS_MAX = 3;
const toasts = new Store([]);

/** Shows a message for a few seconds. */
export function toast(text, tone = "ok") {
  const added = { text, tone };
  toasts.set([...toasts.value, added].slice(-TOASTS_MAX));
  setTimeout(() => toasts.set(toasts.value.filter((each) => each !== added)), TOAST_MS);
}

/** Shows the messages of `toast`. */
export function Toasts() {
  return html`<div class="toasts" role="status">
    ${useStore(toasts).map(({ text, tone }) => html`<div class="toast"><${ToneIcon} tone=${tone} />${text}</div>`)}
  </div>`;
}

/** Runs an action of the user. Returns `{run, busy, error}`; `run(work)` returns whether it has succeeded. */
export function useAction() {
  const [state, setState] = useState({ busy: false });
  async function run(work) {
    setState({ busy: true });
    try {
      await work();
    } catch (error) {
      setState({ busy: false, error });
      if (!(error instanceof ApiError)) throw error;
      return false;
    }
    setState({ busy: false });
    return true;
  }
  return { run, ...state };
}

/** A button whose `action` is asynchronous. An error is shown as a toast. */
export function ActionButton({ action, disabled, children, ...more }) {
  const { run, busy } = useAction();
  const work = () => action().then(() => refreshLive(), (error) => {
    toast(sentence(error.message), "critical");
    throw error;
  });
  return html`<button type="button" disabled=${busy || disabled} onClick=${() => run(work)} ...${more}>${children}</button>`;
}

/** A modal dialog, which is open while it is rendered. */
export function Dialog({ title, wide, onClose, children }) {
  const element = useRef();
  const id = useId();
  useLayoutEffect(() => {
    const [dialog, opener] = [element.current, document.activeElement];
    dialog.showModal();
    dialog.querySelector("input, select, textarea")?.focus();
    return () => {
      dialog.close();
      opener?.focus();
    };
  }, []);
  return html`<dialog ref=${element} class=${wide ? "wide" : ""} aria-labelledby=${id} onCancel=${onClose}>
    <div class="dialog-head">
      <h2 id=${id}>${title}</h2>
      <button type="button" class="quiet" aria-label="Close" onClick=${onClose}>✕</button>
    </div>
    ${children}
  </dialog>`;
}

/**
 * A dialog with a form. `onSubmit` gets the named fields as an object; the dialog shows its ApiError, and otherwise
 * closes unless it returns false. confirmName: a name that the user must type first.
 */
export function FormDialog({ submit, danger, confirmName, disabled, onSubmit, children, ...dialog }) {
  const { run, busy, error } = useAction();
  const [typed, setTyped] = useState("");
  function send(event) {
    event.preventDefault();
    const values = Object.fromEntries(new FormData(event.target));
    run(async () => {
      if ((await onSubmit(values)) === false) return;
      dialog.onClose();
      refreshLive();
    });
  }
  const isConfirmed = confirmName === undefined || typed === confirmName;
  return html`<${Dialog} ...${dialog}>
    <form class="stack" onSubmit=${send}>
      ${children}
      ${confirmName !== undefined &&
      html`<${Field} label=${html`Type <code>${confirmName}</code> to confirm`} onInput=${(event) => setTyped(event.target.value)} />`}
      <${Failure} error=${error} />
      <div class="row end">
        <button type="button" onClick=${dialog.onClose}>Cancel</button>
        <button class=${danger ? "danger primary" : "primary"} disabled=${busy || disabled || !isConfirmed}>${submit}</button>
      </div>
    </form>
  <//>`;
}

/** A button that opens a dialog. Its child is a function that gets `close` and returns the dialog. */
export function DialogButton({ label, children, ...more }) {
  const [isOpen, setOpen] = useState(false);
  return html`<button type="button" onClick=${() => setOpen(true)} ...${more}>${label}</button>
    ${isOpen && children(() => setOpen(false))}`;
}
