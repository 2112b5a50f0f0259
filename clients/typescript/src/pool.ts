/** The connections for the requests of the program, such as `status`. */

import { Connection } from "./connection.js";
import type { Context } from "./context.js";
import { ClusterError } from "./errors.js";
import { awaited, now, Signal } from "./time.js";

const SIZE = 8;

export class Pool {
  private readonly idle: Connection[] = [];
  private readonly waiting = new Set<Signal>();
  private lent = 0;

  constructor(private readonly context: Context) {}

  /** Throws a `ClusterError` if no connection is free by `deadline`. */
  async borrow(deadline: number): Promise<Connection> {
    while (this.lent >= SIZE) {
      if (now() >= deadline) throw new ClusterError("all connections are in use", "NOT_CONNECTED");
      const turn = new Signal();
      this.waiting.add(turn);
      await awaited(turn.wait(deadline - now()));
      this.waiting.delete(turn);
    }
    this.lent++;
    const connection = this.idle.pop() ?? new Connection(this.context);
    connection.failures = 0;
    connection.use(this.context.nodes.preferred);
    return connection;
  }

  giveBack(connection: Connection): void {
    this.lent--;
    if (this.context.alone) connection.close();
    else this.idle.push(connection);
    const [next] = this.waiting;
    if (next && this.waiting.delete(next)) next.notify();
  }
}
