/**
 * The nodes that a client knows, in the order in which it tries them.
 *
 * Each address of an endpoint is a node. Each new connection resolves the name again, so a node is
 * a position in the sorted addresses, and not one of them for ever.
 */

import type { LookupAddress } from "node:dns";

import type { Endpoint } from "../base/settings.js";
import { now } from "../base/time.js";

export interface Node {
  readonly endpoint: Endpoint;
  readonly position: number;
  /** When the node's latest attempt was refused or reset, or found no address. Else `-Infinity`. */
  failedAt: number;
  /** The node has said that it has no quorum, since the client last had current views. */
  lacksQuorum: boolean;
}

const NO_ENDPOINT: Endpoint = { host: "", port: 0, tls: false, label: "no node" };

export class Nodes {
  /** The first node after shuffling. */
  readonly home: Node;
  /** The node to which requests go first. */
  preferred: Node;
  /** The node of the stream, if there is one. */
  streaming: Node | undefined;
  /** The latest attempt on each node has failed, so that waiting is in vain. */
  unreachable = false;
  /** Called after each failed attempt that leaves the nodes `unreachable`. */
  onUnreachable: (() => void) | undefined;
  all: readonly Node[];
  /** Spreads the clients over the addresses of a name. */
  private readonly lot = Math.random();

  constructor(endpoints: readonly Endpoint[]) {
    const drawn = endpoints.map((endpoint) => ({ endpoint, lot: Math.random() }));
    this.all = drawn.sort((a, b) => a.lot - b.lot).map(({ endpoint }) => nodeOf(endpoint, 0));
    this.home = this.preferred = this.all[0] ?? nodeOf(NO_ENDPOINT, 0);
  }

  get count(): number {
    return this.all.length;
  }

  after(node: Node): Node {
    return this.all[this.all.indexOf(node) + 1] ?? this.home;
  }

  /** Takes all addresses of the node's endpoint, and returns the node's own. */
  choose({ endpoint, position }: Node, addresses: readonly LookupAddress[]): LookupAddress | undefined {
    // IPv4 is first, because many hosts have an IPv6 address without a route.
    const ordered = [4, 6].flatMap((family) => {
      const texts = addresses.filter((each) => each.family === family).map((each) => each.address);
      const sorted = [...new Set(texts)].sort();
      const first = Math.floor(this.lot * sorted.length);
      return [...sorted.slice(first), ...sorted.slice(0, first)].map((address) => ({ address, family }));
    });
    const known = this.all.filter((node) => node.endpoint === endpoint);
    if (ordered.length > 0 && ordered.length !== known.length) {
      const nodes = ordered.map((_, index) => known[index] ?? nodeOf(endpoint, index));
      this.all = this.all.flatMap((node) => (node === known[0] ? nodes : known.includes(node) ? [] : [node]));
      this.unreachable = this.allFailedSince(-Infinity);
    }
    return ordered[position % ordered.length];
  }

  /** Notes the end of an attempt. A node that is only silent has not `failed`. */
  note(node: Node, failed: boolean): void {
    node.failedAt = failed ? now() : -Infinity;
    this.unreachable = this.allFailedSince(-Infinity);
    if (this.unreachable) this.onUnreachable?.();
  }

  allFailedSince(time: number): boolean {
    return this.all.every((node) => node.failedAt > time);
  }

  /** The process has stood still, so the attempts say nothing about the present. */
  forgetAttempts(): void {
    for (const node of this.all) this.note(node, false);
  }
}

function nodeOf(endpoint: Endpoint, position: number): Node {
  return { endpoint, position, failedAt: -Infinity, lacksQuorum: false };
}
