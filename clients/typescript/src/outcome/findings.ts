/**
 * Searches an error for all that describes its failure, apart from the text. In an outage, most
 * errors differ only in their messages, so the findings of simple errors are cached.
 */

import { attempt } from "../base/errors.js";
import { get, isObject, isText, prototypesOf } from "../base/fields.js";
import type { Facts } from "../base/wire.js";
import { type Chain, chainsOf } from "./chains.js";
import {
  canHaveBody,
  chainOf,
  grpcCode,
  headerOf,
  inspect,
  isStatus,
  responseStatus,
  type Thrown,
  typeOf,
} from "./error-source.js";
import { factsIn } from "./facts.js";
import { isTelling } from "./link.js";
import { parseRetryAfter } from "./retry-after.js";
import { isWord, typesOf } from "./type-names.js";

const MAX_ENTRIES = 2000;
const MAX_VALUE = 200;
const MAX_CAUSES = 3;

/** Findings hold no reference to their error. Failures share them, so nobody may change them. */
export interface Findings {
  readonly chains: readonly Chain[];
  readonly facts: Facts;
  /** The error's type, as a text shows it. It can be any text of the program. */
  readonly label?: string | undefined;
  /** The error's type, as a reason shows it. */
  readonly type?: string | undefined;
  /** The HTTP status, if the error's message can contain the body of that response. */
  readonly statusOfBody?: number | undefined;
  readonly errorClass?: string | undefined;
  /** The names that become the class if they have a rule, the best first. */
  readonly names?: readonly string[];
  readonly retryAfter?: number | undefined;
}

/** The cache is a tree. The path to an entry consists of an error's prototype and its fields. */
class Entry extends Map<unknown, Entry> {
  findings: Findings | undefined;
}

const root = new Entry();
let entries = 0;
const simpleTypes = new WeakMap<object, boolean>();
const OF_TEXT = search("");

/** Takes anything that can be thrown, and never throws. */
export function findingsOf(error: unknown): Findings {
  if (typeof error === "string") return OF_TEXT;
  if (entries > MAX_ENTRIES) {
    root.clear();
    entries = 0;
  }
  const entry = attempt(() => entryOf(error, root, 0));
  return entry ? (entry.findings ??= search(error)) : search(error);
}

/** Undefined unless the error and its causes have no getters, and only short, primitive fields. */
function entryOf(error: unknown, parent: Entry, depth: number): Entry | undefined {
  if (!Error.isError(error) || depth > MAX_CAUSES) return undefined;
  const prototype = Object.getPrototypeOf(error) as object;
  if (!simpleTypes.getOrInsertComputed(prototype, () => prototypesOf(error).every(isSimple)))
    return undefined;
  const names = Object.getOwnPropertyNames(error);
  let entry: Entry | undefined = child(child(parent, prototype), names.length);
  for (const name of names) {
    if (name === "stack") continue;
    const field = Object.getOwnPropertyDescriptor(error, name);
    if (!field || !("value" in field)) return undefined;
    const value: unknown =
      name === "message" && isText(field.value) && !isTelling(field.value) ? "" : field.value;
    if (name === "cause" && isObject(value)) entry = entryOf(value, child(entry, name), depth + 1);
    else if (Object(value) === value || (isText(value) && value.length > MAX_VALUE)) return undefined;
    else entry = child(child(entry, name), value);
    if (!entry) return undefined;
  }
  return entry;
}

function child(parent: Entry, key: unknown): Entry {
  return parent.get(key) ?? (entries++, parent.getOrInsert(key, new Entry()));
}

/** Whether a prototype gives the same values to all its errors. */
function isSimple(prototype: object): boolean {
  // The system errors of Node.js have a getter for their constructor.
  return Object.entries(Object.getOwnPropertyDescriptors(prototype)).every(
    ([name, field]) =>
      name === "__proto__" || name === "constructor" || ("value" in field && !isObject(field.value)),
  );
}

function search(error: unknown): Findings {
  const chains = chainsOf(error);
  const facts = factsIn(chains);
  if (typeof error === "string") return { chains, facts };
  try {
    const chain = chainOf(error);
    const [thrown = {}, cause] = chain;
    const [type, status] = [typeOf(thrown), chain.map(responseStatus).find(isStatus)];
    // pg calls its errors `error`.
    const label = !status && type === "error" ? (typesOf(thrown)[0] ?? type) : type;
    const response = get(thrown, "response") ?? error;
    const classes = [...chain.map(statusOf), get(thrown, "code"), cause && get(cause, "code"), thrown.name];
    return {
      chains,
      facts,
      label,
      type: isWord(label) ? label : typesOf(thrown)[0],
      statusOfBody: status && canHaveBody(chain) ? status : undefined,
      errorClass: classes.find(isWord),
      names: namesOf(thrown, cause, type).filter(isText),
      retryAfter: parseRetryAfter(headerOf(response, "retry-after"), headerOf(response, "date")),
    };
  } catch {
    // A getter has thrown.
    return { chains, facts };
  }
}

/** The status of HTTP or gRPC. */
function statusOf(error: Thrown): string | undefined {
  return [directStatus(error), error.$metadata?.httpStatusCode].find(isStatus)?.toString() ?? grpcCode(error);
}

/** The status of the error's response, or its own if it has none. */
function directStatus(error: Thrown): number | undefined {
  const answer = inspect(get(error, "response") ?? error);
  return [get(answer, "status"), get(answer, "statusCode")].find(isStatus);
}

/**
 * The names that become the class if they have a rule, the best first: the type that a status or
 * `timeout` stands for, and the error's own status or code, such as axios's `ECONNABORTED`.
 */
function namesOf(thrown: Thrown, cause: Thrown = {}, type = ""): unknown[] {
  const own = directStatus(thrown)?.toString();
  const timedOut = (error: Thrown): boolean =>
    get(error, "code") === "ETIMEDOUT" || (isText(error.name) && error.name.includes("Timeout"));
  const specific =
    timedOut(thrown) || timedOut(cause)
      ? undefined
      : [own, get(thrown, "code"), get(cause, "code"), thrown.name].find(isText);
  // Other types, such as the TypeError of fetch, would hide the codes of the network.
  return [(type.includes("Timeout") || (responseStatus(thrown) && type !== "Error")) && type, specific];
}
