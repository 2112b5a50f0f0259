/** What a gate knows about an admitted call. */

export class Ticket {
  slowAt = Infinity;
  wasSlow = false;

  constructor(
    /** Undefined without a view. */
    readonly generation: number | undefined,
    readonly cluster: string,
    readonly began: number,
    readonly permit = "",
  ) {}
}
