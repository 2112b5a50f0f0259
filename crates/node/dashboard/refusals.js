// Says a node's refusal of a value in the words of the form: with its label, and in its units.
//
// Only the node knows the limits. It names a field by its path, and states numbers as the API has
// them: `policy.ramp_min is 1.5, must be more than 0, and at most 1`.

import { duration } from "./format.js";
import { OPTIONS, isShare } from "./policy.js";

/**
 * @param {string} message
 * @param {(name: string) => string | undefined} labelOf The label of a field, if the form has it.
 * @returns {string} Begins with the label and a colon. A message about no field stays as it is.
 */
export function reworded(message, labelOf) {
  const [, path, problem] = /^([a-z_.]+):? ((?:is|has|must|removes|invalid) .*)$/s.exec(message) ?? [];
  const name = path?.split(".").map((part) => part.replace(/_ms$/, "")).findLast((part) => labelOf(part));
  if (!name) return message;
  const option = OPTIONS.find((each) => each.name === name);
  // Its problem can quote the name of a class.
  if (name === "classes") return `${labelOf(name)}: it ${problem.replace("max_attempts 0", "the number 0")}.`;
  const share = (/** @type {string} */ text) => option?.form.format(Number(text)).replace("off", "0%") ?? text;
  const text = (option && isShare(option) ? problem.replace(/\d+(\.\d+)?/g, share) : problem)
    .replace(/(\d+) ms\b/g, (_, ms) => duration(Number(ms)))
    .replace(/(\S+(?: \(off\))?) \.\.= /, "from $1 to ")
    .replace(/\b[a-z]+(_[a-z]+)+\b/g, (word) => (labelOf(word) ? `"${labelOf(word)}"` : word))
    .replace(/^is (.*), must be/, "is $1, but must be");
  return `${labelOf(name)}: it ${text}.`;
}
