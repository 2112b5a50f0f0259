/** The storage that tells an inner call of its outer calls. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as nextTurn } from "node:timers/promises";

import { Nesting } from "../src/admission/nesting.js";
import { Ticket } from "../src/admission/ticket.js";
import type * as wire from "../src/base/wire.js";
import { type Circuit, Client } from "../src/index.js";

const LIMIT = { shedding: { share: 0 }, limit: { running: 1, share: 1 } };

function begin(nesting: Nesting): Ticket {
  const ticket = Object.assign(new Ticket(1, "", 0), { running: true, cohort: { running: 1 } });
  nesting.begin(ticket, true);
  return ticket;
}

function end(nesting: Nesting, ticket: Ticket): void {
  ticket.running = false;
  nesting.release(ticket);
}

test("a call stays the outer one across turns, also after other calls have ended", async () => {
  const nesting = new Nesting();
  end(nesting, begin(nesting));
  const long = begin(nesting);
  assert.equal(await nesting.run(long, () => nextTurn().then(() => nesting.findOuter())), long);
});

test("the outer call is the innermost running one of the same circuit", () => {
  const [own, other] = [new Nesting(), new Nesting()];
  const [first, second, foreign] = [begin(own), begin(own), begin(other)];
  const inside = (): void => {
    assert.equal(own.findOuter(), second);
    end(own, second);
    assert.equal(own.findOuter(), first);
    assert.equal(other.findOuter(), foreign);
    end(other, foreign);
    assert.equal(own.findOuter(), first);
    assert.equal(other.findOuter(), undefined);
  };
  own.run(first, () => own.run(second, () => other.run(foreign, inside)));
  assert.equal(own.findOuter(), undefined);
  end(own, first);
});

/** Gives the circuit the view of an adaptive policy, without a node. */
function show({ gate }: Circuit, view: Partial<wire.View> = {}): void {
  gate.state.feed = { offlineAt: Infinity, awaitUntil: 0, need: () => 0 };
  gate.onView({ name: gate.name, admit: "all", report: { load: true }, ...view }, true);
}

/** An adaptive circuit after many calls that do not nest, and which of them were marked. */
async function warmedUp(): Promise<[Circuit, boolean[]]> {
  const circuit = new Client({
    standalone: true,
    logger: { debug: String, info: String, warn: String },
  }).circuit("pay");
  show(circuit);
  const marks = [];
  for (let index = 0; index < 6464; index++) {
    marks.push(await circuit.call(() => Reflect.get(circuit.gate.nesting, "marked") === 1));
  }
  return [circuit, marks];
}

function passes(circuit: Circuit): Promise<boolean> {
  return circuit.call(() => true).catch(() => false);
}

test("a healthy circuit marks its first calls, and then about every 64th", async () => {
  const [, marks] = await warmedUp();
  assert(marks.slice(0, 64).every(Boolean));
  const later = marks.slice(64).filter(Boolean).length;
  assert(later > 80 && later < 120, `${later} of 6,400`);
});

test("a circuit learns that its calls nest, so that a new limit spares its inner calls", async () => {
  const [circuit] = await warmedUp();
  for (let index = 0; index < 1000; index++) await circuit.call(() => passes(circuit));
  for (let index = 0; index < 10; index++) {
    show(circuit);
    assert(await circuit.call(() => (show(circuit, LIMIT), passes(circuit))));
  }
});

test("under a limit, the first nested call of a circuit shares its slot", async () => {
  const [circuit] = await warmedUp();
  show(circuit, LIMIT);
  assert(await circuit.call(() => nextTurn().then(() => passes(circuit))));
});

test("unmarked calls take slots under a limit that begins while they run", async () => {
  const [circuit] = await warmedUp();
  const { promise, resolve } = Promise.withResolvers<undefined>();
  const running = [1, 2, 3].map(() => circuit.call(() => promise));
  show(circuit, { ...LIMIT, limit: { running: 3, share: 1 } });
  assert.equal(await passes(circuit), false);
  assert.equal(circuit.gate.recorder.take(circuit.gate.name, false)[0]?.item.load?.running, 3);
  resolve(undefined);
  await Promise.all(running);
  assert.equal(await passes(circuit), true);
});
