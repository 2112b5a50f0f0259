/**
 * Builds the default reason of a failure from the error's type and codes. It leaves out the error's
 * message, which could contain private data. See "Reasons" in docs/internals/protocol.md.
 */

import { first } from "../base/fields.js";
import type { Chain } from "./chains.js";
import { factsOf } from "./facts.js";

/** Such as `TypeError: ECONNREFUSED`. `derived` is the class that the client finds in the error. */
export function typeReasonOf(chains: readonly Chain[], type: string | undefined, derived: string): string {
  const chain = decidingChain(chains, derived);
  const { status, sqlstate, number, codes } = factsOf(chain);
  const parts = [
    status && `HTTP status ${status}`,
    sqlstate && `SQLSTATE ${sqlstate}`,
    number && `error ${number}`,
    codes?.find((code) => code !== type),
    first(chain, (link) => link.errno),
  ].filter(Boolean);
  const innermost = first(chain, (link) => link.name);
  const said = parts.join(", ") || (innermost && innermost !== type && `caused by ${innermost}`);
  return [type, said].filter(Boolean).join(": ");
}

/** The member of a group that gives the class, or else the first that says something. */
function decidingChain(chains: readonly Chain[], derived: string): Chain {
  if (chains.length === 1) return chains[0] ?? [];
  const failures = chains.filter((chain) => !chain.some((link) => link.isCancelled));
  // The last link is the outermost error, which all members share.
  const find = (test: (link: Chain[number]) => unknown): Chain | undefined =>
    failures.find((chain) => chain.slice(0, -1).some(test));
  return (
    find(({ isTimeout, status, rpc, errno }) =>
      derived === "timeout" ? isTimeout : [status?.toString(), rpc, errno].includes(derived),
    ) ??
    find((link) => link.status ?? link.sqlstate ?? link.number ?? link.errno ?? link.codes?.length) ??
    find((link) => link.name) ??
    chains[0] ??
    []
  );
}
