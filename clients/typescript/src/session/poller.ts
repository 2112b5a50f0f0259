/** Gets views when calls need them: "Without a stream" in docs/internals/protocol.md. */

import { asClusterError } from "../base/errors.js";
import { now as clock } from "../base/time.js";
import { Connection } from "../transport/connection.js";
import { Feed } from "./feed.js";

/** Calls wait for new views if theirs are older. */
const MAX_AGE = 1000;
/** A call with views of this age asks for new ones, so that frequent calls never wait. */
const REFRESH_AGE = 750;

export class Poller extends Feed {
  readonly attempt = new Connection(this.context);
  private askedAt = -Infinity;
  private wanted = true;

  need(now: number): number {
    const age = now - this.askedAt;
    if (age >= REFRESH_AGE && !this.wanted) {
      this.wanted = true;
      this.work.notify();
    }
    if (age >= MAX_AGE && this.offlineAt === Infinity) this.awaitViews(now);
    return this.awaitUntil;
  }

  resume(since: number, now: number): void {
    if (this.wanted && since < this.offlineAt) this.awaitViews(now);
  }

  async step(): Promise<void> {
    if (!this.wanted) return this.work.wait();
    const { context, attempt: connection } = this;
    const askedAt = clock();
    // Only calls register a circuit. Otherwise the cluster could never remove an idle one.
    const circuits = this.gates.map((gate) => ({ ...gate.wanted(), register: undefined }));
    try {
      await this.cluster.sync(connection, { circuits });
      // The answer is old if the process has stood still since.
      if (askedAt < context.clock.stalls.resumedAt) return;
      this.askedAt = askedAt;
      this.wanted = false;
      if (!context.alone) this.onCurrent(connection.node);
    } catch (thrown) {
      if (this.isRetired) return;
      const error = asClusterError(thrown);
      this.onLost(error, clock());
      await connection.failOver(error);
    }
  }
}
