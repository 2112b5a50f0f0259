// The parts of dialogs: a form that says what will happen, and who does it and why.

import { visible } from "./format.js";
import { createContext, html, useContext, useEffect, useRef, useState } from "./ui.js";

/** @typedef {import("./types.js").CircuitName} CircuitName */

/** @typedef {{ text: string, page?: string }} Done What was done, and the page to show then. */

/** Why the open dialog cannot send its form, if the cluster is out of reach. */
export const OutOfReach = createContext(/** @type {string | undefined} */ (undefined));

/**
 * The name of a circuit, with its scope.
 * @param {{ name: CircuitName }} props
 */
export function Name({ name }) {
  const scope = name.scope !== undefined && html`<span class="scope"><bdi>${visible(name.scope)}</bdi> / </span>`;
  return html`<span class="circuit-name">${scope}<bdi>${visible(name.identifier)}</bdi></span>`;
}

/** @param {CircuitName} name */
export function nameText({ scope, identifier }) {
  return scope === undefined ? visible(identifier) : `${visible(scope)} / ${visible(identifier)}`;
}

/**
 * When a circuit half-opens that is opened by hand.
 * @param {{ placeholder?: string }} props
 */
export function Expiry({ placeholder }) {
  const hint = "Such as 30s, 1h 30m or never. Empty: as in its policy";
  return html`<${Field} name="expiry" label="Half-open after" placeholder=${placeholder} hint=${hint} />`;
}

/** How long a mode lasts. */
export function Duration() {
  return html`<${Field} name="duration" label="End after" hint="Such as 30m or 1h 30m. Empty: when somebody ends the mode" />`;
}

export function Reason() {
  return html`
    <${Field} name="reason" label="Reason" hint="Everybody who uses the circuit sees it" />
    <${Actor} />
  `;
}

/** The name of the user. The browser remembers it. */
export function Actor() {
  const name = localStorage.getItem("actor") ?? "";
  return html`<${Field} name="actor" label="Your name" defaultValue=${name} hint="Optional: the event of the change contains it" />`;
}

/**
 * Who makes a change, from where, and why.
 * @param {FormData} form
 * @returns {Record<string, string>}
 */
export function why(form) {
  const actor = String(form.get("actor") ?? "").trim();
  const reason = String(form.get("reason") ?? "").trim();
  localStorage.setItem("actor", actor);
  return { origin: "dashboard", ...(actor && { actor }), ...(reason && { reason }) };
}

/** @param {{ name: string, label: string, hint?: string, [attribute: string]: unknown }} props */
export function Field({ name, label, hint, ...attributes }) {
  const id = `field-${name}`;
  return html`
    <p class="field">
      <label for=${id}>${label}</label>
      <input id=${id} name=${name} autocomplete="off" aria-describedby=${hint && `${id}-hint`} ...${attributes} />
      ${hint && html`<small id=${`${id}-hint`}>${hint}</small>`}
    </p>
  `;
}

/**
 * A list of values to choose from.
 * @param {{ name: string, label: string, options: [string, string][], value?: string, hint?: string }} props
 *   `options` are values with their texts.
 */
export function Select({ name, label, options, value, hint }) {
  const id = `field-${name}`;
  return html`
    <p class="field">
      <label for=${id}>${label}</label>
      <select id=${id} name=${name} aria-describedby=${hint && `${id}-hint`}>
        ${options.map(([each, text]) => html`<option value=${each} selected=${each === value}>${text}</option>`)}
      </select>
      ${hint && html`<small id=${`${id}-hint`}>${hint}</small>`}
    </p>
  `;
}

/**
 * A dialog with a form. It stays open if the change fails, and says why.
 * @param {{ title: unknown, button: string, submit: (form: FormData) => Promise<Done>,
 *   close: (done?: Done) => void, change?: (form: FormData) => void, isReady?: boolean,
 *   children?: unknown }} props `change` gets the form when it opens, and after each input. Without
 *   `isReady`, the form cannot be sent yet.
 */
export function Dialog({ title, button, submit, close, change, isReady = true, children }) {
  const element = useRef(/** @type {HTMLDialogElement | null} */ (null));
  const [problem, setProblem] = useState("");
  const [isSending, setSending] = useState(false);
  const obstacle = useContext(OutOfReach);
  const isBlocked = isSending || !isReady || obstacle !== undefined;
  const onInput = () => {
    const form = element.current?.querySelector("form");
    if (form) change?.(new FormData(form));
  };
  useEffect(() => {
    const opener = document.activeElement;
    element.current?.showModal();
    onInput();
    return () => {
      if (opener instanceof HTMLElement && opener.isConnected) opener.focus();
    };
  }, []);
  const onSubmit = async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    if (isBlocked) return;
    setSending(true);
    setProblem("");
    try {
      close(await submit(new FormData(/** @type {HTMLFormElement} */ (event.target))));
    } catch (error) {
      setProblem(error instanceof Error ? error.message : String(error));
    } finally {
      setSending(false);
    }
  };
  return html`
    <dialog ref=${element} aria-labelledby="dialog-title" onClose=${() => close()}>
      <form onSubmit=${onSubmit} onInput=${onInput}>
        <h2 id="dialog-title">${title}</h2>
        ${children}
        <div class="end">
          <p class="problem" role="alert">${problem || (obstacle && `${obstacle}.`)}</p>
          <p class="buttons">
            <button type="button" onClick=${() => close()}>Cancel</button>
            <button class="primary" aria-disabled=${isBlocked}>${button}</button>
          </p>
        </div>
      </form>
    </dialog>
  `;
}
