/**
 * Extracts the facts of a failure from its error: what the dependency has answered, such as a
 * status or an error code. The cluster uses them to tell client errors from an outage. See "Facts"
 * in docs/internals/protocol.md.
 */

import { first } from "../base/fields.js";
import type { Facts } from "../base/wire.js";
import type { Chain } from "./chains.js";
import { boundRetryAfter } from "./retry-after.js";

const MAX_CODES = 4;
const MAX_TYPES = 16;
const MAX_MEMBERS = 8;

/** Finds the facts in the chains of an error. The result has no empty field. */
export function factsIn(chains: readonly Chain[]): Facts {
  if (chains.length === 1) return factsOf(chains[0] ?? []);
  const distinct = new Map<string, Facts>();
  for (const chain of chains) {
    const facts = factsOf(chain);
    if (!facts.timeout && chain.some((link) => link.isCancelled)) continue;
    const key = keyOf(facts);
    if ((facts.retry_after_ms ?? 0) >= (distinct.get(key)?.retry_after_ms ?? 0)) distinct.set(key, facts);
  }
  const members = [...distinct.values()];
  if (members.length <= 1) return members[0] ?? {};
  return { members: members.length > MAX_MEMBERS ? [...members.slice(0, MAX_MEMBERS - 1), {}] : members };
}

/** A key that is equal for facts that differ only in the length of a time. */
export function keyOf(facts: Facts): string {
  const { status, codes, sqlstate, types, number, fatal, timeout, network, members } = facts;
  if (members) return members.map(keyOf).join("|");
  const hasTime = facts.retry_after_ms !== undefined;
  return [status, codes?.join(), sqlstate, types?.join(), number, fatal, timeout, network, hasTime].join(" ");
}

/** The facts of one chain. */
export function factsOf(chain: Chain): Facts {
  const answer = chain.find((link) => link.status ?? link.rpc ?? link.sqlstate);
  const { status, rpc, sqlstate } = answer ?? {};
  // The message of an answer, and of each error around it, can have any text of the dependency.
  const causes = answer ? chain.slice(0, chain.indexOf(answer)) : chain;
  const sources = chain.filter(
    (link) => link.status === status && link.rpc === rpc && link.sqlstate === sqlstate,
  );
  const facts: Facts = {};
  if (status) facts.status = status;
  if (sqlstate) facts.sqlstate = sqlstate;
  const codes = codesOf(sources);
  if (codes.length > 0) facts.codes = codes;
  if (!status && !rpc) {
    const types = unionOf(chain, "types").slice(0, MAX_TYPES);
    if (types.length > 0) facts.types = types;
    const number = first(chain, (link) => link.number);
    // A number says nothing unless something names its driver.
    if (number && (sqlstate ?? facts.types ?? facts.codes)) facts.number = number;
  }
  if (chain.some((link) => link.isFatal)) facts.fatal = true;
  if (chain.some((link) => link.isTimeout) || causes.some((link) => link.saysTimeout)) facts.timeout = true;
  if (chain.some((link) => link.isOfNetwork)) facts.network = true;
  const time = first(sources, (link) => link.retryAfter);
  if (time !== undefined) facts.retry_after_ms = boundRetryAfter(time);
  return facts;
}

function codesOf(sources: Chain): string[] {
  const label = first(sources, (link) => link.label);
  const codes = unionOf(sources, "codes").filter((code) => code !== label);
  return label ? [...codes.slice(0, MAX_CODES - 1), label] : codes.slice(0, MAX_CODES);
}

function unionOf(links: Chain, list: "codes" | "types"): string[] {
  const names = new Set<string>();
  for (const link of links) for (const name of link[list] ?? []) names.add(name);
  return [...names];
}
