// Previews a bulk command, and applies it to the circuits of that preview.
//
// A bulk command changes what matches when it arrives, which can be more than the user has seen. So
// each circuit of the preview gets a command of its own. Its selector has the exact name, the mode
// that was shown and the user's conditions, and the cluster checks them when it makes the change.

import { RequestError, request, sleep } from "./api.js";
import { escaped } from "./commands.js";
import { keyOf } from "./model.js";

/** @typedef {import("./types.js").Circuit} Circuit */
/** @typedef {{ selector: import("./types.js").Selector, configure?: { policy: import("./types.js").Policy } }} Command */

/**
 * @typedef Target A circuit that would change.
 * @property {import("./types.js").CircuitName} name
 * @property {import("./types.js").Condition} condition
 * @property {import("./types.js").Mode} mode
 * @property {import("./types.js").State} underneath The state without its mode.
 * @property {string} [id] That of its command, once it is sent. A repetition changes nothing again.
 * @property {"changed" | "unchanged" | "refused" | "outdated"} [result] `outdated`: the selector did
 *   not match.
 *
 * @typedef Preview
 * @property {Target[]} targets
 * @property {number} unchanged The circuits that match the selector, and are already so.
 * @property {number} refused Those whose other options do not fit the new ones.
 * @property {number} removed Those that the cleanup has removed, and that the selector would change.
 * @property {boolean} isComplete
 */

/** The first page is small, so that it appears soon. */
const [FIRST_PAGE, PAGE] = [100, 1_000];
/** The commands that are sent together. The cluster queues 16, and keeps the results of 64. */
const BATCH = 16;
const MAX_ATTEMPTS = 12;
const RETRY_MS = 500;
/** The errors after which a command is sent again. A request without an answer has no reason. */
const PASSING = [undefined, "OUTCOME_UNKNOWN", "NO_LEADER", "OVERLOADED", "TOO_MANY_BULK_COMMANDS"];

/**
 * Asks the cluster what a command would change, page by page.
 * @param {Command} command
 * @param {import("./types.js").Selector[]} names A circuit must match one of them.
 * @param {(circuit: Circuit) => boolean} isWanted For conditions that a selector cannot express.
 * @returns {AsyncGenerator<Preview>} All that is known after each page.
 */
export async function* previews(command, names, isWanted) {
  /** @type {Map<string, Target>} */
  const targets = new Map();
  const counts = { unchanged: 0, refused: 0, removed: 0 };
  for (const named of names) {
    const selector = { ...command.selector, ...named };
    let token = "";
    do {
      const body = { command: { ...command, selector }, page_size: token === "" ? FIRST_PAGE : PAGE, page_token: token, consistency: { local: true } };
      const page = await request("POST", "/v1/bulk/preview", body, "");
      /** @type {Circuit[]} */
      const circuits = page.circuits;
      for (const { name, condition, mode, state } of circuits.filter(isWanted)) {
        targets.set(keyOf(name), { name, condition, mode: mode?.mode ?? "normal", underneath: mode?.underlying_state ?? state });
      }
      token = page.next_page_token;
      counts.unchanged += page.matched - page.refused - circuits.length;
      counts.refused += page.refused;
      counts.removed += page.removed.restored + page.removed.changed;
      yield { targets: [...targets.values()], ...counts, isComplete: token === "" && named === names.at(-1) };
    } while (token !== "");
  }
}

/**
 * Applies a command to the targets that have no result yet, and gives them one. It ends at the
 * first error, and another call continues there.
 * @param {Command} command
 * @param {Target[]} targets
 * @param {AbortSignal} stop Nothing is sent after it.
 * @param {(count: number) => void} onProgress Gets the number of targets with a result.
 */
export async function apply(command, targets, stop, onProgress) {
  const left = targets.filter(({ result }) => !result);
  while (left.length > 0 && !stop.aborted) {
    onProgress(targets.length - left.length);
    const answers = await Promise.allSettled(left.splice(0, BATCH).map((target) => applyTo(target, command, stop)));
    const failed = answers.find((answer) => answer.status === "rejected");
    if (failed) throw failed.reason;
  }
}

/**
 * @param {Target} target
 * @param {Command} command
 * @param {AbortSignal} stop
 */
async function applyTo(target, command, stop) {
  const { name, mode } = target;
  const selector = { ...command.selector, scope: escaped(name.scope ?? ""), identifier: escaped(name.identifier), modes: [mode] };
  target.id ??= randomId();
  const { matched, changed, refused, removed } = await send({ ...command, selector, command_id: target.id }, stop);
  if (changed + removed.restored + removed.changed > 0) target.result = "changed";
  else if (refused > 0) target.result = "refused";
  else target.result = matched > 0 ? "unchanged" : "outdated";
}

/**
 * @param {object} command
 * @param {AbortSignal} stop
 */
async function send(command, stop) {
  for (let attempt = 1; ; attempt += 1) {
    try {
      return await request("POST", "/v1/bulk", command);
    } catch (error) {
      if (!(error instanceof RequestError && PASSING.includes(error.reason)) || attempt === MAX_ATTEMPTS) throw error;
      await sleep(RETRY_MS);
      if (stop.aborted) throw error;
    }
  }
}

/** 16 random bytes as hexadecimal digits. */
function randomId() {
  const digits = (/** @type {number} */ byte) => byte.toString(16).padStart(2, "0");
  return Array.from(crypto.getRandomValues(new Uint8Array(16)), digits).join("");
}
