/** The storage that tells an inner call of its outer calls. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";

import { Nesting } from "../src/admission/nesting.js";
import { Ticket } from "../src/admission/ticket.js";

function begin(nesting: Nesting): Ticket {
  nesting.begin();
  return Object.assign(new Ticket(1, "", 0), { running: true, cohort: { running: 1 } });
}

function end(nesting: Nesting, ticket: Ticket): void {
  ticket.running = false;
  nesting.end();
}

test("a call stays the outer one across turns, also after other calls have ended", async () => {
  const nesting = new Nesting();
  end(nesting, begin(nesting));
  const long = begin(nesting);
  assert.equal(await nesting.run(long, () => nextTurn().then(() => nesting.outer)), long);
});

test("the outer call is the innermost running one of the same circuit", () => {
  const [own, other] = [new Nesting(), new Nesting()];
  const [first, second, foreign] = [begin(own), begin(own), begin(other)];
  const inside = (): void => {
    assert.equal(own.outer, second);
    end(own, second);
    assert.equal(own.outer, first);
    assert.equal(other.outer, foreign);
    end(other, foreign);
    assert.equal(own.outer, first);
    assert.equal(other.outer, undefined);
  };
  own.run(first, () => own.run(second, () => other.run(foreign, inside)));
  assert.equal(own.outer, undefined);
  end(own, first);
});
