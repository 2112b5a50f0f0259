/** Generators, async iterables and manual streams. bodies.test.ts has the bodies of responses. */

import assert from "node:assert/strict";
import { once } from "node:events";
import { test } from "node:test";

import * as grpc from "@grpc/grpc-js";

import type * as wire from "../src/base/wire.js";
import {
  type Circuit,
  CircuitBreaker,
  type CircuitOptions,
  Client,
  RejectedError,
  TimeoutError,
} from "../src/index.js";
import { FakeTime, withoutStalls } from "./fake-time.js";
import { HOST, totals } from "./support.js";

const HANG = 600_000;
const boom = new Error("boom");
const logger = { debug: String, info: String, warn: String };

function alone(options: CircuitOptions = {}): Circuit {
  return withoutStalls(new Client({ standalone: true, logger })).circuit("model", options);
}

/** Waits for each number before it yields that number, and throws each error. */
async function* script(
  time: FakeTime,
  steps: (number | Error)[],
  signal?: AbortSignal,
): AsyncGenerator<number> {
  for (const step of steps) {
    if (step instanceof Error) throw step;
    await time.sleep(step, signal);
    yield step;
  }
}

async function read<Item>(stream: Promise<AsyncIterable<Item>>): Promise<Item[]> {
  const items: Item[] = [];
  for await (const item of await stream) items.push(item);
  return items;
}

/** Gives the circuit a node's view, without a node. */
function show(circuit: Circuit, view: Partial<wire.View> = {}): void {
  const report = { load: true, first_items: true };
  circuit.gate.onView({ name: circuit.gate.name, admit: "all", generation: 1, report, ...view }, true);
}

function report(circuit: Circuit): wire.Item | undefined {
  return circuit.gate.recorder.take(circuit.gate.name, false)[0]?.item;
}

test("the first item is the latency, and neither the reader's delay nor a later item is", async (t) => {
  const [time, circuit] = [new FakeTime(t), alone()];
  show(circuit);
  const stream = await circuit.call(() => script(time, [200, 40_000]));
  await time.run(time.sleep(5000).then(() => stream.next()));
  const first = report(circuit);
  assert.deepEqual([first?.streams, first?.summary.successes], [{ first_items: 1 }, 1]);
  assert.deepEqual([first?.load?.success_us, first?.load?.running], [200_000, 0]);
  await time.run(read(Promise.resolve(stream)));
  const end = report(circuit);
  assert.deepEqual([end?.streams, end?.summary, end?.load?.success_us], [{ completed: 1 }, {}, 200_000]);
});

test("a stream reports only a timeout that limits its first item", async (t) => {
  const time = new FakeTime(t);
  const reported = async (action: () => unknown, streamTimeout?: number): Promise<unknown> => {
    const breaker = new CircuitBreaker(action, { client: alone().client, name: "model", streamTimeout });
    show(breaker.circuit);
    const stream = (await breaker.fire()) as Partial<AsyncGenerator>;
    await time.run(Promise.resolve(stream.next?.()));
    // The next call has only just been admitted.
    void breaker.fire();
    return report(breaker.circuit)?.load?.timeout_ms;
  };
  assert.equal(await reported(() => script(time, [15_000])), 0);
  assert.equal(await reported(() => script(time, [15_000]), 20_000), 20_000);
  assert.equal(await reported(() => "a blocking call"), 10_000);
});

test("old streams that end well do not hide the failures of new calls", async (t) => {
  const [time, circuit] = [new FakeTime(t), alone()];
  const old = await Promise.all([1, 2, 3, 4].map(() => circuit.call(() => script(time, [1]))));
  await time.run(Promise.all(old.map((stream) => stream.next())));
  for (const stream of old) {
    (await circuit.acquire()).fail("overloaded");
    assert.ok((await stream.next()).done);
  }
  (await circuit.acquire()).fail("overloaded");
  assert.deepEqual([circuit.state, await totals(circuit)], ["open", [4, 5, 0, 0]]);
});

test("five broken streams in a row open the circuit, and alternating ones do not", async (t) => {
  const time = new FakeTime(t);
  for (const [pattern, state] of Object.entries({ bbbbb: "open", bbbbgbbbbg: "closed" })) {
    const circuit = alone();
    for (const letter of pattern)
      await time.run(read(circuit.call(() => script(time, letter === "b" ? [1, boom] : [1]))).catch(String));
    assert.equal(circuit.state, state, pattern);
  }
});

test("a probe succeeds when it has flowed for twice as long as broken streams have lasted", async (t) => {
  const [time, circuit] = [new FakeTime(t), alone({ policy: { maxAttempts: 1, expiry: 1 } })];
  await time.run(assert.rejects(read(circuit.call(() => script(time, [4000, boom])))));
  await time.run(time.sleep(10));
  const probe = await circuit.acquire();
  const states: string[] = [];
  for (const wait of [1, 7000, 1000]) {
    await time.run(time.sleep(wait));
    probe.item();
    states.push(circuit.state);
  }
  probe.succeed();
  assert.deepEqual(
    [states, await totals(circuit)],
    [
      ["half_open", "half_open", "closed"],
      [1, 1, 0, 0],
    ],
  );
});

test("streamTimeout limits the first and the next item, and aborts the work", async (t) => {
  const time = new FakeTime(t);
  for (const steps of [[HANG], [10, HANG]]) {
    const circuit = alone({ streamTimeout: 1000, policy: { maxAttempts: "off", classes: { timeout: 1 } } });
    let given: AbortSignal | undefined;
    const stream = await circuit.callWithSignal((signal) => ((given = signal), script(time, steps)));
    await time.run(assert.rejects(read(Promise.resolve(stream)), TimeoutError));
    assert.ok((await stream.return(undefined)).done);
    assert.deepEqual([given?.aborted, circuit.state], [true, "open"]);
  }
});

test("neither a slow reader nor a long stream times out", async (t) => {
  const [time, circuit] = [new FakeTime(t), alone({ streamTimeout: 1000, timeout: 1000 })];
  const slowly = async (): Promise<void> => {
    const stream = await circuit.call(() => script(time, [900, 900, 900]));
    do await time.sleep(4000);
    while (!(await stream.next()).done);
  };
  await time.run(slowly());
  assert.deepEqual(await totals(circuit), [1, 0, 0, 0]);
});

test("the streamTimeout of a call or a breaker covers the action, and that of a circuit spares blocking calls", async (t) => {
  const [time, circuit] = [new FakeTime(t), alone({ streamTimeout: 1000 })];
  const slow = (): Promise<void> => time.sleep(2000);
  await time.run(circuit.call(slow));
  await time.run(assert.rejects(circuit.call(slow, { streamTimeout: 1000 }), TimeoutError));
  const breaker = new CircuitBreaker(slow, { client: circuit.client, name: "model", streamTimeout: 1000 });
  await time.run(Promise.all([once(breaker, "timeout"), assert.rejects(breaker.fire(), TimeoutError)]));
  // The time until the action returns belongs to the wait for the first item.
  const late = circuit.call(() => time.sleep(600).then(() => script(time, [600])));
  await time.run(assert.rejects(read(late), TimeoutError));
  assert.deepEqual(await totals(circuit), [1, 3, 0, 0]);
  assert.throws(() => alone({ streamTimeout: -1 }), /streamTimeout must be a number/);
});

test("the caller's deadline is a failure only if it passes while the reader waits", async (t) => {
  const time = new FakeTime(t);
  for (const [pause, failures] of [
    [0, 1],
    [4000, 0],
  ] as const) {
    const [circuit, caller] = [alone(), new AbortController()];
    void time.sleep(1500).then(() => caller.abort(new DOMException("", "TimeoutError")));
    const stream = await circuit.call(() => script(time, [1, HANG], caller.signal), {
      signal: caller.signal,
    });
    await time.run(stream.next().then(() => time.sleep(pause)));
    await time.run(assert.rejects(stream.next()));
    assert.equal((await circuit.status()).failures, failures);
  }
});

test("a reader that leaves or drops its stream causes no failure, and leaks no probe", async (t) => {
  const [time, circuit] = [new FakeTime(t), alone({ dropLimit: 0 })];
  const left = await circuit.call(() => script(time, [1, 1]));
  await time.run(left.next().then(() => left.return(undefined)));
  const manual = await circuit.acquire();
  manual.item();
  manual.cancel();
  await circuit.open({ expiry: 0 });
  await circuit.call(() => script(time, [1]));
  await time.run(time.sleep(31_000));
  assert.deepEqual([await totals(circuit), circuit.gate.isIdle], [[1, 0, 2, 0], true]);
});

test("a rejection has the cluster's shedding cause and its text for a suspension", async () => {
  const client = new Client({ standalone: true, logger });
  const circuit = client.circuit("model");
  Object.assign(circuit.gate.state, { feed: { offlineAt: Infinity, awaitUntil: 0, need: () => 0 } });
  const rejection = (): Promise<RejectedError> =>
    circuit.acquire().then(
      () => assert.fail(),
      (error: unknown) => error as RejectedError,
    );
  show(circuit, { shedding: { share: 0 }, rejection: { cause: "quota" } });
  const shed = await rejection();
  assert.deepEqual([shed.rejectionCause, shed.sheddingCause], ["shedding", "quota"]);
  const suspension = {
    revision: 1,
    sessions: [...circuit.gate.context.sessions],
    message: "the service fails",
  };
  show(circuit, { shedding: { share: 0 }, rejection: { cause: "quota" }, suspension });
  const suspended = await rejection();
  assert.match(suspended.message, /\(suspended\) rejected the call: the service fails$/);
  assert.equal(suspended.sheddingCause, undefined);
});

test("the messages of a gRPC stream are items, and a timeout cancels its call", async (t) => {
  const service = new grpc.Server();
  const [encode, decode] = [(code: number) => Buffer.of(code), (bytes: Buffer) => bytes.readUInt8()];
  const [WELL, BADLY, NEVER] = [1, 2, 3];
  const cancelled = Promise.withResolvers<undefined>();
  // The request says how the stream ends.
  const answer: grpc.handleServerStreamingCall<number, number> = (call) => {
    call.write(7);
    if (call.request === NEVER) call.on("cancelled", () => cancelled.resolve(undefined));
    else if (call.request === WELL) call.end();
    else call.emit("error", { code: grpc.status.UNAVAILABLE });
  };
  service.register("/model/Ask", answer, encode, decode, "serverStream");
  const port = await new Promise<number>((resolve) => {
    service.bindAsync(`${HOST}:0`, grpc.ServerCredentials.createInsecure(), (_, bound) => resolve(bound));
  });
  const channel = new grpc.Client(`${HOST}:${port}`, grpc.credentials.createInsecure(), {
    "grpc.enable_http_proxy": 0,
  });
  t.after(() => [channel.close(), service.forceShutdown()]);
  const circuit = alone();
  const ask = (code: number, streamTimeout = 0): Promise<unknown[]> =>
    read(
      circuit.call(() => channel.makeServerStreamRequest("/model/Ask", encode, decode, code), {
        streamTimeout,
      }),
    );
  assert.deepEqual(await ask(WELL), [7]);
  await assert.rejects(ask(BADLY), { code: grpc.status.UNAVAILABLE });
  await Promise.all([assert.rejects(ask(NEVER, 1000), TimeoutError), cancelled.promise]);
  assert.deepEqual(await totals(circuit), [1, 2, 0, 0]);
});
