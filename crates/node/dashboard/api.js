// Requests to the node that served this page, and the URLs of circuits.

import { browserPath } from "./urls.js";

/** @typedef {import("./types.js").CircuitName} CircuitName */
/** @typedef {import("./types.js").Circuit} Circuit */

const TIMEOUT_MS = 10_000;
const NO_ANSWER = "This node does not answer.";
const UNKNOWN_OUTCOME = "The change may have been made: check it before you repeat it.";

/** @param {number} ms */
export const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

/** A request that the node refused, or that got no answer. */
export class RequestError extends Error {
  /**
   * @param {string} message
   * @param {string} [reason] As in errors.proto.
   */
  constructor(message, reason) {
    super(message);
    this.reason = reason;
  }
}

/**
 * Sends a request to the node. All requests of the dashboard use this.
 * @param {string} path As the node knows it.
 * @param {RequestInit & { headers?: Record<string, string> }} [options]
 */
export function send(path, options = {}) {
  // With this header, the node never responds with 401. The browser would then forget the password
  // for a proxy.
  const headers = { ...options.headers, "brama-dashboard": "1" };
  // A relative URL would inherit a password from the address of the page, which `fetch` refuses.
  return fetch(location.origin + browserPath(path), { ...options, headers });
}

/**
 * Sends a request, and returns the JSON of the response.
 * @param {string} method
 * @param {string} path
 * @param {object} [body]
 * @param {string} [consequence] What it means if no answer comes.
 * @returns {Promise<any>}
 */
export async function request(method, path, body, consequence = method === "GET" ? "" : UNKNOWN_OUTCOME) {
  const options = { method, signal: AbortSignal.timeout(TIMEOUT_MS) };
  const json = { headers: { "content-type": "application/json" }, body: JSON.stringify(body) };
  let response;
  try {
    response = await send(path, body ? { ...options, ...json } : options);
    if (response.ok) return await response.json();
  } catch {
    throw new RequestError(`${NO_ANSWER} ${consequence}`.trim());
  }
  throw await problemOf(response);
}

/**
 * The error in a response.
 * @param {Response} response
 */
export async function problemOf(response) {
  const problem = await response.json().catch(() => ({}));
  return new RequestError(problem.detail ?? `The node answered with status ${response.status}.`, problem.reason);
}

/**
 * Whether a path can contain a name. Browsers and curl remove the segments `.` and `..`, even if
 * they are encoded. The request would then change something else.
 * @param {CircuitName} name
 */
export function hasPath({ identifier }) {
  return identifier !== "." && identifier !== "..";
}

/**
 * The path of a circuit in the API.
 * @param {CircuitName} name
 * @param {string} [action] What to do with it, such as `open`.
 * @param {Record<string, string | number | boolean>} [parameters] More parameters of the query.
 */
export function circuitPath(name, action, parameters = {}) {
  if (!hasPath(name)) {
    throw new RequestError(`A URL cannot contain the name "${name.identifier}". Use the command line.`);
  }
  const path = `/v1/circuits/${encodeURIComponent(name.identifier)}${action ? `/${action}` : ""}`;
  const query = new URLSearchParams(name.scope === undefined ? {} : { scope: name.scope });
  for (const [key, value] of Object.entries(parameters)) query.set(key, String(value));
  return query.size > 0 ? `${path}?${query}` : path;
}

/**
 * The state of a circuit on this node. `undefined`: it does not exist.
 * @param {CircuitName} name
 * @returns {Promise<Circuit | undefined>}
 */
export async function readCircuit(name) {
  // A list can have every name, also those that a path cannot contain. The name itself comes before
  // longer names that begin with it.
  const query = new URLSearchParams({
    scope: name.scope ?? "",
    identifier_prefix: name.identifier,
    page_size: "1",
    consistency: "local",
  });
  const { circuits } = await request("GET", `/v1/circuits?${query}`);
  return circuits.find((/** @type {Circuit} */ circuit) => circuit.name.identifier === name.identifier);
}

/**
 * The URL of the page of a circuit.
 * @param {CircuitName} name
 * @param {string} [at] The time that it shows, in RFC 3339. Absent: the present.
 */
export function circuitPage(name, at) {
  return browserPath(`/circuit?${new URLSearchParams({ ...name, ...(at && { at }) })}`);
}
