/**
 * Flattens an error into chains, one for each path from the thrown error through its causes and the
 * members of groups to an innermost error. The facts of a failure are read from these chains.
 */

import { attempt, BramaError, RejectedError, TimeoutError } from "../base/errors.js";
import { field, isError, isObject, stored } from "../base/fields.js";
import { writeErrorsOf } from "./databases.js";
import { isGroup, type Link, readLink } from "./link.js";
import { typesOf } from "./type-names.js";

const MAX_ERRORS = 256;
const MAX_DEPTH = 16;
const MAX_FIELDS = 64;
/** How the name of a field or a type, or a message, says that an error only records a place. */
const PLACE_NAME = /stack|trace|site|caller|called|created|location|origin(?!al)/i;
const PLACE_TEXT = /^$|call[ -]?site|^stack|stack ?trace|\bcalled (?:at|by|from)\b|\bhere$/i;

/** An error with the errors around it. The innermost comes first. */
export type Chain = readonly Link[];

interface Node {
  readonly link: Link;
  readonly inner: unknown[];
}

/** One chain for each path through the error. If a limit ends the search, the last is empty. */
export function chainsOf(thrown: unknown): Chain[] {
  const chains: Chain[] = [];
  const nodes = new Map<unknown, Node>();
  let visits = 0;
  /** Says whether the search has seen all that is inside the error. */
  const visit = (error: unknown, around: unknown[], outer: Chain): boolean => {
    if (++visits > MAX_ERRORS) return false;
    const node = nodes.get(error) ?? attempt(() => readNode(error)) ?? { link: {}, inner: [] };
    nodes.set(error, node);
    const path = [...around, error];
    const chain = [node.link, ...outer];
    const inner = node.inner.filter((each) => !path.includes(each));
    if (inner.length > 0 && path.length < MAX_DEPTH) return inner.every((each) => visit(each, path, chain));
    chains.push(chain);
    return inner.length === 0;
  };
  if (!visit(thrown, [], [])) chains.push([]);
  return chains;
}

function readNode(error: unknown): Node | undefined {
  if (!isObject(error)) return undefined;
  if (error instanceof BramaError) {
    const [isTimeout, isCancelled] = [error instanceof TimeoutError, error instanceof RejectedError];
    return { link: { name: typesOf(error)[0], isTimeout, isCancelled }, inner: [] };
  }
  const cause = [field(error, "cause")].filter(isObject);
  const fields = isError(error) ? errorsIn(error) : [];
  const hasTwo = cause.length + fields.length > 1;
  const failures = fields.filter(([name, each]) => !(hasTwo && isCallSite(name, each)));
  const others = [...failures.map(([, each]) => each), ...membersOf(error)];
  return { link: readLink(error), inner: [...new Set([...cause, ...others])] };
}

/**
 * Whether the error in the field `name` only records where a call began. Any other plain error can
 * be a second failure, such as pg's "Connection terminated" after a rollback.
 */
function isCallSite(name: string, error: object): boolean {
  if (!Object.getOwnPropertyNames(error).every((each) => /^(?:name|message|stack)$/.test(each))) return false;
  const [type] = typesOf(error);
  const message = stored(error, "message");
  const saysPlace = type
    ? PLACE_NAME.test(type)
    : stored(error, "name") === "Error" &&
      (PLACE_NAME.test(name) || (typeof message === "string" && PLACE_TEXT.test(message)));
  if (!saysPlace) return false;
  const { status, saysTimeout, isOfNetwork } = readLink(error);
  return !status && !saysTimeout && !isOfNetwork;
}

/** Libraries keep a cause under many names, such as `detail`, `original` or `driverError`. */
function errorsIn(owner: object): [string, object][] {
  const names = Object.keys(owner).slice(0, MAX_FIELDS);
  const fields = names.map((name): [string, unknown] => [name, stored(owner, name)]);
  return fields.filter((each): each is [string, object] => isError(each[1]));
}

function membersOf(error: object): unknown[] {
  const errors = stored(error, "errors");
  if (Array.isArray(errors)) return isGroup(error) ? errors.slice(0, MAX_ERRORS) : [];
  // Mongoose has its errors by their paths, and node-redis among the replies of a transaction.
  if (isObject(errors)) return errorsIn(errors).map(([, each]) => each);
  const replies = stored(error, "replies");
  return Array.isArray(replies) ? replies.filter(isError) : writeErrorsOf(error);
}
