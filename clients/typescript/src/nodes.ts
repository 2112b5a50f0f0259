/** The nodes that a client knows, in the order in which it tries them. */

import type { Endpoint } from "./settings.js";

const NO_NODE: Endpoint = { host: "", port: 0, tls: false, label: "no node" };

export class Nodes {
  /** The first one after shuffling. */
  readonly home: Endpoint;
  /** The node to which requests go first. */
  preferred: Endpoint;
  /** Undefined while there is no stream. */
  streaming: Endpoint | undefined;
  private readonly all: Endpoint[];

  constructor(endpoints: readonly Endpoint[]) {
    const drawn = endpoints.map((node) => ({ node, lot: Math.random() }));
    this.all = drawn.sort((a, b) => a.lot - b.lot).map(({ node }) => node);
    this.home = this.preferred = this.all[0] ?? NO_NODE;
  }

  get count(): number {
    return this.all.length;
  }

  after(node: Endpoint): Endpoint {
    return this.all[this.all.indexOf(node) + 1] ?? this.home;
  }
}
