// Changes many circuits with one command. The dialog shows which ones before anything happens: the
// cluster answers that, with the same rules by which it makes the change.

import { RequestError, request } from "./api.js";
import { Badge, useHealth } from "./badge.js";
import { commandIn, escaped } from "./commands.js";
import { Dialog, Duration, Expiry, Field, Name, Reason, Select, why } from "./dialog.js";
import { counted, number, visible } from "./format.js";
import { INHERIT, valuesOf } from "./policy.js";
import { STATES } from "./state.js";
import { html, useEffect, useRef, useState } from "./ui.js";

/** @typedef {import("./dialog.js").Done} Done */
/** @typedef {import("./types.js").Circuit} Circuit */

/** The actions, with the words on the button. @type {Record<string, [string, string]>} */
const ACTIONS = {
  open: ["Open: stop all calls", "Stop all calls of"],
  close: ["Close: allow calls", "Allow calls of"],
  reset: ["Reset: allow calls, and forget the failures", "Allow calls and reset"],
  forced_open: ["Force open: no call passes", "Stop all calls of"],
  forced_closed: ["Force closed: all calls pass", "Allow all calls of"],
  metrics_only: ["Metrics only: all calls pass, to try a policy", "Allow all calls of"],
  normal: ["End the mode", "End the mode of"],
  configure: ["Change the policy", "Change the policy of"],
};

/** A command selects by state. These filters of the list do not mean `closed`. @type {Record<string, string[]>} */
const STATES_OF = { down: ["open", "half_open"], forced: [], open: ["open"], half_open: ["half_open"] };

/** The pause after an input before the circuits are counted again. */
const INPUT_PAUSE_MS = 300;
/** The number of circuits that the dialog lists. */
const LISTED = 100;
const PAGE = 1_000;
const MAX_COUNTED = 10_000;
/** How often the dialog asks for the result of a command that takes long. */
const MAX_ATTEMPTS = 12;

/**
 * What a command would change. `count` is its number of circuits, of which `circuits` are the first.
 * @typedef {{ circuits: Circuit[], count: number, matched: number, refused: number, isComplete: boolean,
 *   problem?: string }} Preview
 */

/** @type {Preview} */
const NOTHING = { circuits: [], count: 0, matched: 0, refused: 0, isComplete: false };

/**
 * @param {{ query: import("./model.js").Query, scopes: string[], close: (done?: Done) => void }} props
 *   `query` is what the list shows.
 */
export function Bulk({ query, scopes, close }) {
  const [action, setAction] = useState("open");
  const [preview, setPreview] = useState(NOTHING);
  /** The number of the newest input. */
  const input = useRef(0);
  /** The command of the preview, as text. */
  const asked = useRef("");
  useEffect(() => () => void (input.current = -1), []);

  const change = (/** @type {FormData} */ form) => {
    const command = textOf(form);
    if (command === asked.current) return;
    asked.current = command;
    input.current += 1;
    const own = input.current;
    const show = (/** @type {Preview} */ next) => {
      if (input.current === own) setPreview(next);
      return input.current === own;
    };
    setAction(String(form.get("action")));
    setPreview((last) => ({ ...last, isComplete: false }));
    setTimeout(() => {
      if (input.current === own) find(form, show).catch((error) => show({ ...NOTHING, problem: error.message }));
    }, INPUT_PAUSE_MS);
  };
  const submit = async (/** @type {FormData} */ form) => {
    const { changed, refused } = await send({ ...commandIn(form), ...why(form), command_id: randomId() });
    const others = refused > 0 ? ` ${counted(refused, "circuit")} refused the options.` : "";
    return { text: `${counted(changed, "circuit")} changed.${others}` };
  };
  const { search, scope } = query;
  const states = [...query.conditions, ...query.states].flatMap((each) => STATES_OF[each] ?? ["closed"]);
  const words = search.split(/\s+/).filter(Boolean);
  const names = words.length > 0 ? `*${words.map(escaped).join("*")}*` : "";
  const options = scopes.map((each) => /** @type {[string, string]} */ ([`=${each}`, each === "" ? "No scope" : visible(each)]));
  const isReady = preview.isComplete && preview.count > 0;
  const button = `${ACTIONS[action][1]} ${isReady ? countText(preview) : "circuits"}`;
  return html`
    <${Dialog} title="Change several circuits" button=${button} isReady=${isReady} submit=${submit} change=${change} close=${close}>
      <${Field} name="identifier" label="Names" defaultValue=${names} hint="* stands for any characters. Empty: all names" />
      <${Select} name="scope" label="Scope" options=${[["all", "All scopes"], ...options]} value=${scope === null ? "all" : `=${scope}`} />
      <${Field} name="metadata" label="Metadata" hint="Such as team=pay*, region=eu" />
      <fieldset class="field states">
        <legend>State</legend>
        ${Object.entries(STATES).map(([state, text]) => html`
          <label><input type="checkbox" name="states" value=${state} defaultChecked=${states.some((each) => each === state)} /> ${text}</label>
        `)}
        <label><input type="checkbox" name="forced" defaultChecked=${query.conditions.join() === "forced"} /> Only with a mode</label>
        ${query.conditions.length > 0 && html`<small>A command selects by state and not by condition, so check the circuits below.</small>`}
      </fieldset>
      <${Select} name="action" label="Change" options=${Object.entries(ACTIONS).map(([each, [text]]) => [each, text])} value=${action} />
      ${action === "open" && html`<${Expiry} />`}
      ${["forced_open", "forced_closed", "metrics_only"].includes(action) && html`<${Duration} />`}
      ${action === "configure" && html`<${Options} />`}
      <${Found} ...${preview} />
      <${Reason} />
    <//>
  `;
}

/**
 * The command that a form describes, as text. Also a text if the form is not valid.
 * @param {FormData} form
 */
function textOf(form) {
  try {
    return JSON.stringify(commandIn(form));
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
        ${values.map(({ option: { name, label } }) => html`<${Field} name=${name} label=${label} />`)}
      </details>
    `)}
  `;
}

/** @param {Preview} props */
function Found({ circuits, count, matched, refused, isComplete, problem }) {
  const healthOf = useHealth(circuits.map(({ name }) => name));
  const others = matched - count - refused;
  /** @type {unknown} */
  let text = `${countText({ count })} would change${count > 0 ? ":" : "."}`;
  if (!isComplete) text = "Looking for circuits...";
  else if (matched === 0) text = "No circuit matches.";
  if (problem) text = problem;
  return html`
    <section class="found">
      <p role="status" class=${problem ? "problem" : ""}>${text}</p>
      ${circuits.length > 0 && html`
        <ul tabindex="0" aria-label="Circuits that would change">
          ${circuits.map(({ name, condition }) => html`<li><${Badge} condition=${healthOf(name)?.condition ?? condition} /> <${Name} name=${name} /></li>`)}
          ${count > circuits.length && html`<li>and ${number(count - circuits.length)} more</li>`}
        </ul>
      `}
      ${isComplete && others > 0 && html`<p><small>${counted(others, "circuit")} that match are already so.</small></p>`}
      ${isComplete && refused > 0 && html`<p><small>${counted(refused, "circuit")} would refuse the options, because they do not fit the others.</small></p>`}
    </section>
  `;
}

/** @param {{ count: number }} preview */
function countText({ count }) {
  return count >= MAX_COUNTED ? `more than ${counted(MAX_COUNTED, "circuit")}` : counted(count, "circuit");
}

/**
 * Asks the cluster what a command would change, page by page.
 * @param {FormData} form
 * @param {(preview: Preview) => boolean} show Returns whether somebody still wants to know.
 */
async function find(form, show) {
  const command = commandIn(form);
  const found = { ...NOTHING };
  let token = "";
  do {
    const body = { command, page_size: token === "" ? LISTED : PAGE, page_token: token, consistency: { local: true } };
    const page = await request("POST", "/v1/bulk/preview", body);
    if (found.circuits.length === 0) found.circuits = page.circuits.slice(0, LISTED);
    found.count += page.circuits.length;
    found.matched += page.matched;
    found.refused += page.refused;
    token = page.next_page_token;
    found.isComplete = token === "" || found.count >= MAX_COUNTED;
  } while (show({ ...found }) && !found.isComplete);
}

/**
 * Sends a command, and waits until all circuits have changed. A repeated command changes nothing
 * again, because its id is the same.
 * @param {object} command
 * @returns {Promise<{ changed: number, refused: number }>}
 */
async function send(command) {
  for (let attempt = 1; ; attempt += 1) {
    try {
      return await request("POST", "/v1/bulk", command);
    } catch (error) {
      const isUnknown = error instanceof RequestError && (error.reason ?? "OUTCOME_UNKNOWN") === "OUTCOME_UNKNOWN";
      if (!isUnknown || attempt === MAX_ATTEMPTS) throw error;
    }
  }
}

/** 16 random bytes as hexadecimal digits. */
function randomId() {
  const digits = (/** @type {number} */ byte) => byte.toString(16).padStart(2, "0");
  return Array.from(crypto.getRandomValues(new Uint8Array(16)), digits).join("");
}
