// The dialog that changes many circuits. It shows which ones first, and changes only those.

import { Badge, useHealth } from "./badge.js";
import { apply, previews } from "./bulk.js";
import { needsAllRules } from "./class-rules.js";
import { commandIn, isOverruled, namesIn } from "./commands.js";
import { Dialog, Duration, Expiry, Field, Name, Reason, Select, ignoreEnter, problemText, why } from "./dialog.js";
import { counted, number, visible } from "./format.js";
import { isListed, keyOf } from "./model.js";
import { INHERIT, valuesOf } from "./policy.js";
import { Actions } from "./rights.js";
import { MODES, STATES } from "./state.js";
import { html, useContext, useEffect, useRef, useState } from "./ui.js";

/** @typedef {import("./bulk.js").Target} Target */
/** @typedef {import("./dialog.js").Done} Done */
/** @typedef {import("./model.js").Query} Query */

/** The actions, with the words on the button. @type {Record<string, [string, string]>} */
const ACTIONS = {
  forced_open: ["Force open: stop all calls", "Stop all calls of"],
  open: ["Open: stop calls until a probe succeeds", "Open"],
  close: ["Close: allow calls", "Allow calls of"],
  reset: ["Reset: allow calls, and forget the failures", "Allow calls and reset"],
  forced_closed: ["Force closed: all calls pass", "Allow all calls of"],
  metrics_only: ["Metrics only: all calls pass, to try a policy", "Allow all calls of"],
  normal: ["End the mode", "End the mode of"],
  configure: ["Change the policy", "Change the policy of"],
};

/** The pause after an input before the circuits are counted again. */
const INPUT_PAUSE_MS = 300;
/** The number of circuits that the dialog lists. */
const LISTED = 100;

/**
 * A preview with its command. `isNarrowed`: the filter of the list has left circuits out, which the
 * numbers of the cluster still include.
 * @typedef {import("./bulk.js").Preview & { command: import("./bulk.js").Command, isNarrowed?: boolean,
 *   problem?: string }} Shown
 */

/** @type {Shown} */
const NOTHING = { command: { selector: {} }, targets: [], unchanged: 0, refused: 0, removed: 0, isComplete: false };

/** @param {{ query: Query, scopes: string[], close: (done?: Done) => void }} props `query` is what the list shows. */
export function Bulk({ query, scopes, close }) {
  const [action, setAction] = useState("forced_open");
  const isLimited = (useContext(Actions).token?.scopes.length ?? 0) > 0;
  const [shown, setShown] = useState(NOTHING);
  /** While the change is sent: the number of circuits that are done. */
  const [progress, setProgress] = useState(/** @type {number | null} */ (null));
  /** The number of the newest input. */
  const input = useRef(0);
  /** What the preview is for, as text. */
  const asked = useRef("");
  useEffect(() => () => void (input.current = -1), []);

  const find = async (/** @type {FormData} */ form, /** @type {number} */ own) => {
    const [command, isNarrowed] = [commandIn(form), form.has("listed")];
    if (command.configure && (await needsAllRules(command.configure.policy))) {
      throw new Error('Below feature level 14, this replaces all rules for classes. To do so, begin them with "none, ".');
    }
    // The scope has a field of its own.
    const filter = { ...query, scope: null };
    for await (const preview of previews(command, namesIn(form), (circuit) => !isNarrowed || isListed(filter, circuit))) {
      if (input.current !== own) return;
      setShown({ ...preview, command, isNarrowed });
    }
  };
  const change = (/** @type {FormData} */ form) => {
    setAction(String(form.get("action")));
    const text = `${form.has("listed")} ${textOf(form)}`;
    if (text === asked.current) return;
    asked.current = text;
    input.current += 1;
    const own = input.current;
    setShown((last) => ({ ...last, isComplete: false }));
    setTimeout(() => {
      if (input.current === own) find(form, own).catch((error) => input.current === own && setShown({ ...NOTHING, problem: problemText(error) }));
    }, INPUT_PAUSE_MS);
  };
  const submit = async (/** @type {FormData} */ form, /** @type {AbortSignal} */ closed) => {
    const { command, targets } = shown;
    // This page sends the commands, so leaving it would end the change halfway.
    const askBeforeLeaving = (/** @type {Event} */ event) => event.preventDefault();
    addEventListener("beforeunload", askBeforeLeaving, { signal: closed });
    try {
      await apply({ ...command, ...why(form) }, targets, closed, setProgress);
      return resultOf(targets, action);
    } catch (error) {
      const text = error instanceof Error ? error.message : String(error);
      if (!targets.some(({ result }) => result)) throw error;
      throw new Error(`${resultOf(targets, action).text}${closed.aborted ? "" : " Confirm again to continue."} The error: ${text}`, { cause: error });
    } finally {
      removeEventListener("beforeunload", askBeforeLeaving);
      setProgress(null);
    }
  };
  // A token for some scopes cannot select from all.
  const scope = query.scope ?? (isLimited ? scopes[0] : null);
  // A link can name a scope without circuits.
  const options = [...new Set([...scopes, ...(scope === null ? [] : [scope])])].map((each) => [`=${each}`, each === "" ? "No scope" : visible(each)]);
  const filter = filterText(query);
  const count = shown.targets.length;
  const isReady = shown.isComplete && count > 0;
  const button = progress === null ? `${ACTIONS[action][1]} ${isReady ? counted(count, "circuit") : "circuits"}` : `${number(progress)} of ${number(count)} done`;
  const caution = isReady ? overruledText(shown.targets, action) : shown.problem;
  return html`
    <${Dialog} title="Change several circuits" button=${button} caution=${caution} isReady=${isReady} submit=${submit} change=${change} close=${close}>
      <div inert=${progress !== null} onKeyDown=${ignoreEnter}>
        ${filter && html`<p class="field"><label><input type="checkbox" name="listed" defaultChecked /> Only those of the list: <bdi>${filter}</bdi></label></p>`}
        <${Field} name="identifier" label="Names" hint="Such as pay*, shop/stock. Empty: all names" autofocus />
        <${Select} name="scope" label="Scope" options=${isLimited ? options : [["all", "All scopes"], ...options]} value=${scope === null ? "all" : `=${scope}`} />
        <${Field} name="metadata" label="Metadata" hint="Such as team=pay*, region=eu" />
        <fieldset class="field states">
          <legend>State</legend>
          ${Object.entries(STATES).map(([state, text]) => html`<label><input type="checkbox" name="states" value=${state} /> ${text}</label>`)}
          <label><input type="checkbox" name="forced" /> Only with a mode</label>
        </fieldset>
        <${Select} name="action" label="Change" options=${Object.entries(ACTIONS).map(([each, [text]]) => [each, text])} value=${action} />
        ${action === "open" && html`<${Expiry} />`}
        ${["forced_open", "forced_closed", "metrics_only"].includes(action) && html`<${Duration} />`}
        ${action === "configure" && html`<${Options} />`}
      </div>
      <${Found} ...${shown} />
      <${Reason} />
    <//>
  `;
}

/**
 * The filter of the list, without its scope: `"pay", down or failing`.
 * @param {Query} query
 */
function filterText({ search, conditions, states }) {
  const words = search.trim() && `"${visible(search.trim())}"`;
  return [words, [...conditions, ...states].join(" or ").replace("_", "-")].filter(Boolean).join(", ");
}

/**
 * The command that a form describes, as text. Also a text if the form is not valid.
 * @param {FormData} form
 */
function textOf(form) {
  try {
    return JSON.stringify([commandIn(form), namesIn(form)]);
  } catch (error) {
    return String(error);
  }
}

/** The options of a policy. Those that stay empty do not change. */
function Options() {
  return html`
    <p>Empty fields stay as they are. "${INHERIT}" removes the value of a circuit, so that the one for all circuits applies.</p>
    ${valuesOf({ max_attempts: 0, expiry: {}, own: [] }, []).map(([subject, values], i) => html`
      <details open=${i === 0}>
        <summary>${subject}</summary>
        ${values.map(({ option: { name, label } }) => html`<${Field} name=${name} label=${label} hint=${name === "classes" ? "Other classes keep their rules. 404=none removes one" : undefined} />`)}
      </details>
    `)}
  `;
}

/** @param {Shown} props */
function Found({ targets, unchanged, refused, removed, isComplete, isNarrowed, problem }) {
  const listed = targets.slice(0, LISTED);
  const healthOf = useHealth(listed.map(({ name }) => name));
  let text = `${counted(targets.length, "circuit")} would change${targets.length > 0 ? ":" : "."}`;
  if (!isComplete) text = "Looking for circuits...";
  else if (targets.length + unchanged + refused === 0) text = "No circuit matches.";
  const notes = [
    !isNarrowed && unchanged > 0 && `${counted(unchanged, "more circuit")} ${unchanged === 1 ? "matches, and needs" : "match, and need"} no change.`,
    refused > 0 && `${isNarrowed ? "Up to " : ""}${counted(refused, "circuit")} would refuse the options, because they do not fit the others.`,
    !isNarrowed && removed > 0 && `This leaves out ${counted(removed, "circuit")} that the cleanup has removed. The command line changes those, too.`,
  ];
  return html`
    <section class="found">
      <p role="status">${!problem && text}</p>
      ${listed.length > 0 && html`
        <ul tabindex="0" aria-label="Circuits that would change">
          ${listed.map(({ name, condition, mode }) => html`
            <li key=${keyOf(name)}>
              <${Badge} condition=${healthOf(name)?.condition ?? condition} /> <${Name} name=${name} /> ${mode !== "normal" && html`<small>${MODES[mode].toLowerCase()}</small>`}
            </li>
          `)}
          ${targets.length > LISTED && html`<li>and ${number(targets.length - LISTED)} more</li>`}
        </ul>
      `}
      ${isComplete && notes.map((note) => note && html`<p><small>${note}</small></p>`)}
    </section>
  `;
}

/**
 * Says of which circuits the calls do not follow the action. Empty: all do.
 * @param {Target[]} targets
 * @param {string} action
 */
function overruledText(targets, action) {
  const stopped = action === "normal" ? targets.filter(({ underneath }) => underneath !== "closed").length : 0;
  if (stopped > 0) return `${counted(stopped, "circuit")} ${stopped === 1 ? "is" : "are"} open underneath the mode, so ${stopped === 1 ? "its" : "their"} calls stay stopped.`;
  const { length } = targets.filter(({ mode }) => isOverruled(action, mode));
  if (length === 0) return "";
  return `The mode of ${counted(length, "circuit")} wins, so ${length === 1 ? "its" : "their"} calls ${action === "open" ? "still pass" : "stay stopped"}.`;
}

/**
 * What has happened to the circuits of a preview.
 * @param {Target[]} targets
 * @param {string} action
 * @returns {Done}
 */
function resultOf(targets, action) {
  const having = (/** @type {Target["result"]} */ result) => targets.filter((target) => target.result === result);
  const note = (/** @type {Target[]} */ some, /** @type {string} */ text) => some.length > 0 && `${counted(some.length, "circuit")} ${text}.`;
  const [changed, left] = [having("changed"), having(undefined)];
  const warnings = [
    overruledText(changed, action),
    note(having("refused"), "refused the options"),
    note(having("outdated"), "no longer matched the preview, and did not change"),
    note(left.filter(({ id }) => id), "may have changed"),
    note(left.filter(({ id }) => !id), "did not change, because the sending stopped"),
  ].filter(Boolean);
  const text = [`${counted(changed.length, "circuit")} changed.`, note(having("unchanged"), "needed no change"), ...warnings];
  return { text: text.filter(Boolean).join(" "), kind: warnings.length > 0 ? "warning" : undefined };
}
