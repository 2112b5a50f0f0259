// The parts of dialogs: a form that says what will happen, and who does it and why.

import { number, visible } from "./format.js";
import { reworded } from "./refusals.js";
import { createContext, html, useContext, useEffect, useLayoutEffect, useRef, useState } from "./ui.js";

/** @typedef {import("./types.js").CircuitName} CircuitName */

/**
 * @typedef Done What was done.
 * @property {unknown} text
 * @property {string} [page] The page to show then.
 * @property {"pending" | "warning"} [kind] The answer is still to come, or is not what was intended.
 */

/** A name of this length fits on a phone. */
const SHORT_NAME = 16;
/** A node cuts a longer reason. */
const MAX_REASON_BYTES = 1024;
const GRAPHEMES = new Intl.Segmenter();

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

/**
 * The name of a circuit for a single line. If it does not fit, it loses its middle: the names of
 * similar circuits often differ only at their end.
 * @param {{ name: CircuitName }} props
 */
export function ShortenedName({ name }) {
  const text = nameText(name);
  // The halves of a text that is read from the right would change places.
  if (text.length <= SHORT_NAME || /[\p{sc=Arabic}\p{sc=Hebrew}]/u.test(text)) return html`<${Name} name=${name} />`;
  const middle = GRAPHEMES.segment(text).containing(text.length >> 1)?.index ?? 0;
  const scopeEnd = text.length - visible(name.identifier).length;
  const part = (/** @type {number} */ from, /** @type {number} */ to) => {
    const border = Math.min(Math.max(scopeEnd, from), to);
    return html`<span><bdi dir="ltr"><span class="scope">${text.slice(from, border)}</span>${text.slice(border, to)}</bdi></span>`;
  };
  return html`<span class="circuit-name halves">${part(0, middle)}${part(middle, text.length)}</span>`;
}

/** @param {CircuitName} name */
export function nameText({ scope, identifier }) {
  return scope === undefined ? visible(identifier) : `${visible(scope)} / ${visible(identifier)}`;
}

/** When a circuit half-opens that is opened by hand. */
export function Expiry() {
  return html`<${Field} name="expiry" label="Half-open after" hint="Such as 30s, 1h 30m or never. Empty: as in its policy" />`;
}

/**
 * How long a mode lasts.
 * @param {{ value?: string }} props
 */
export function Duration({ value }) {
  return html`<${Field} name="duration" label="End after" defaultValue=${value} hint="Such as 30m or 1h 30m. Empty: until somebody ends it" />`;
}

/** @param {{ value?: string }} props */
export function Reason({ value }) {
  return html`
    <${Field} name="reason" label="Reason" defaultValue=${value} hint="Everybody who uses the circuit sees it" />
    <${Actor} />
  `;
}

/**
 * Forgets the name that the user of another session has entered.
 * @param {string} session The id of this one.
 */
export function forgetOtherActor(session) {
  if ((localStorage.getItem("session") ?? "") !== session) localStorage.removeItem("actor");
  localStorage.setItem("session", session);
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
  const { length } = new TextEncoder().encode(reason);
  if (length > MAX_REASON_BYTES) throw new Error(`Reason: it has ${number(length)} bytes, but can have at most ${number(MAX_REASON_BYTES)}.`);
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
 * Keeps Enter in a field from sending its form.
 * @param {KeyboardEvent} event
 */
export function ignoreEnter(event) {
  if (event.key === "Enter" && event.target instanceof Element && event.target.matches("input, select")) event.preventDefault();
}

/** The labels of the open dialog. */
const labels = () => [.../** @type {NodeListOf<HTMLLabelElement>} */ (document.querySelectorAll("dialog label[for]"))];

/**
 * An error in the words of the open dialog.
 * @param {unknown} error
 */
export function problemText(error) {
  const message = error instanceof Error ? error.message : String(error);
  return reworded(message, (name) => labels().find(({ htmlFor }) => htmlFor === `field-${name}`)?.textContent ?? undefined);
}

/**
 * Goes to the field that a problem begins with. It can be folded away, or far up in a long form.
 * @param {string} problem
 */
function showField(problem) {
  const field = labels().find(({ textContent }) => problem.startsWith(`${textContent}: `))?.control;
  field?.closest("details")?.setAttribute("open", "");
  field?.focus();
  field?.scrollIntoView({ block: "center" });
}

/**
 * A dialog with a form. It stays open if the change fails, and says why.
 * @param {object} props
 * @param {unknown} props.title
 * @param {string} props.button
 * @param {(form: FormData, closed: AbortSignal) => Promise<Done | undefined>} props.submit
 * @param {(done?: Done) => void} props.close Called again for an answer that comes after "Cancel".
 * @param {(form: FormData) => void} [props.change] Gets the form after each input or rendering.
 * @param {boolean} [props.isReady] Whether the form can be sent.
 * @param {boolean} [props.onlyReads] `submit` changes nothing, and the dialog stays open after it.
 * @param {string} [props.caution] What people must read before they confirm. It stays beside the button.
 * @param {unknown} [props.children]
 */
export function Dialog({ title, button, submit, close, change, isReady = true, onlyReads = false, caution, children }) {
  const element = useRef(/** @type {HTMLDialogElement | null} */ (null));
  const [problem, setProblem] = useState("");
  const [isSending, setSending] = useState(false);
  // Until the first input, Enter can be a repetition of the key that has opened the dialog.
  const [hasInput, setHasInput] = useState(false);
  const [closed] = useState(() => new AbortController());
  const obstacle = useContext(OutOfReach);
  const isBlocked = isSending || !isReady || obstacle !== undefined;
  const showForm = () => {
    const form = element.current?.querySelector("form");
    if (form) change?.(new FormData(form));
  };
  // An input can add and remove fields, which the form has only after the next rendering.
  useLayoutEffect(showForm);
  useLayoutEffect(() => () => closed.abort(), []);
  useEffect(() => {
    element.current?.showModal();
    // A dialog belongs to its page.
    addEventListener("popstate", () => element.current?.close(), { signal: closed.signal });
  }, []);
  const onInput = () => {
    setHasInput(true);
    showForm();
  };
  /** For an answer after the dialog is closed. The user has moved on, so the page stays. */
  const tell = (/** @type {Done} */ { text, kind }) => close(onlyReads ? undefined : { text: html`${title}: ${text}`, kind });
  const cancel = () => {
    if (closed.signal.aborted) return;
    if (isSending) tell({ text: "The change was sent already. Its result will appear here.", kind: "pending" });
    else close();
  };
  const onSubmit = async (/** @type {SubmitEvent} */ event) => {
    event.preventDefault();
    if (isBlocked) return;
    setSending(true);
    setProblem("");
    try {
      const done = await submit(new FormData(/** @type {HTMLFormElement} */ (event.target)), closed.signal);
      if (done) (closed.signal.aborted ? tell : close)(done);
    } catch (error) {
      if (closed.signal.aborted) {
        tell({ text: error instanceof Error ? error.message : String(error), kind: "warning" });
      } else {
        const text = problemText(error);
        setProblem(text);
        showField(text);
      }
    } finally {
      setSending(false);
    }
  };
  return html`
    <dialog ref=${element} aria-labelledby="dialog-title" onClose=${cancel}>
      <form onSubmit=${onSubmit} onInput=${onInput} onKeyDown=${hasInput ? undefined : ignoreEnter}>
        <h2 id="dialog-title">${title}</h2>
        ${children}
        <div class="end">
          <p class="caution" role="status">${caution}</p>
          <p class="problem" role="alert">${problem || (obstacle && `${obstacle}.`)}</p>
          <p class="buttons">
            <button type="button" onClick=${cancel}>Cancel</button>
            <button class="primary" aria-disabled=${isBlocked}>${button}</button>
          </p>
        </div>
      </form>
    </dialog>
  `;
}
