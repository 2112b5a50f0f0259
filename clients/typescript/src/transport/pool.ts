/** The connections for the requests of the program, such as `status`. */

import { ClusterError } from "../base/errors.js";
import { awaited, now, Signal } from "../base/time.js";
import { Connection } from "./connection.js";
import type { TransportContext } from "./context.js";

const SIZE = 8;

export class Pool {
  private readonly idle: Connection[] = [];
  private readonly waiting = new Set<Signal>();
  private borrowed = 0;

  constructor(private readonly context: TransportContext) {}

  /** Throws a `ClusterError` if no connection is free by `deadline`. */
  async borrow(deadline: number): Promise<Connection> {
    while (this.borrowed >= SIZE) {
      if (now() >= deadline) throw new ClusterError("all connections are in use", "NOT_CONNECTED");
      const freed = new Signal();
      this.waiting.add(freed);
      await awaited(freed.wait(deadline - now()));
      this.waiting.delete(freed);
    }
    this.borrowed++;
    const connection = this.idle.pop() ?? new Connection(this.context);
    connection.failures = 0;
    connection.use(this.context.nodes.preferred);
    return connection;
  }

  giveBack(connection: Connection): void {
    this.borrowed--;
    if (this.context.alone) connection.close();
    else this.idle.push(connection);
    const [next] = this.waiting;
    if (next && this.waiting.delete(next)) next.notify();
  }
}
