/** A cancelled call is a timeout only if it has hung. */

import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import { type Circuit, Client, guardFetch } from "../src/index.js";
import { FakeTime } from "./fake-time.js";
import { block, Cluster } from "./support.js";

const [QUICK, HANG] = [20, 600_000];

test("of the calls that their callers leave, only those count that have hung", async (t) => {
  const time = new FakeTime(t);
  const after = (patience: number): AbortSignal => {
    const controller = new AbortController();
    setTimeout(() => controller.abort(), patience);
    return controller.signal;
  };
  const leave = (circuit: Circuit, takes: number, patience = 1000): Promise<unknown> =>
    circuit.callWithSignal((signal) => time.sleep(takes, signal), { signal: after(patience) }).catch(String);
  const leaveStream = async (circuit: Circuit, gaps: number[]): Promise<void> => {
    const stream = await circuit.callWithSignal(
      async function* (signal) {
        for (const gap of gaps) yield await time.sleep(gap, signal).then(String);
      },
      { signal: after(950) },
    );
    while (!(await stream.next()).done);
  };
  const leaveDownload = (circuit: Circuit, gap: number): Promise<unknown> => {
    const signal = after(950);
    const pull = (body: ReadableStreamDefaultController): Promise<void> =>
      time.sleep(gap, signal).then(() => body.enqueue(new Uint8Array(1)));
    const send = (): Promise<Response> => Promise.resolve(new Response(new ReadableStream({ pull })));
    return guardFetch(circuit, { fetch: send, awaitBody: true })("http://127.0.0.1/", { signal });
  };
  const flowing = Array.from({ length: 20 }, () => 100);
  // Each case has the duration of an earlier success, its calls, its failures and its drop limit.
  const cases: Record<string, [number, (circuit: Circuit) => Promise<unknown>, number, number?]> = {
    "two hangs": [QUICK, (c) => leave(c, HANG).then(() => leave(c, HANG)), 2],
    "after a long outage": [QUICK, (c) => time.sleep(3 * HANG).then(() => leave(c, HANG)), 1],
    "a stream that hangs": [QUICK, (c) => leaveStream(c, [10, 10, HANG]), 1],
    "a body that hangs": [QUICK, (c) => leaveDownload(c, HANG), 1],
    "a group": [QUICK, (c) => Promise.all([1, 2, 3].map(() => leave(c, HANG))), 1],
    "near a long success": [
      700,
      (c) =>
        leave(c, HANG)
          .then(() => leave(c, HANG))
          .then(() => leave(c, HANG)),
      2,
    ],
    "polls, one by one": [
      QUICK,
      (c) => Promise.all([0, 1, 2, 3, 4].map((index) => leave(c, HANG, 1000 + 100 * index))),
      1,
    ],
    "no success yet": [0, (c) => leave(c, HANG), 0],
    "a short wait": [QUICK, (c) => leave(c, HANG, 200), 0],
    "a long call": [900, (c) => leave(c, HANG), 0],
    "a hedged call": [QUICK, (c) => Promise.all([leave(c, HANG), leave(c, QUICK)]), 0],
    "a flowing stream": [QUICK, (c) => leaveStream(c, flowing), 0],
    "a slow stream": [QUICK, (c) => leaveStream(c, [600, 600]), 0],
    "a flowing body": [QUICK, (c) => leaveDownload(c, 100), 0],
    "a drop limit": [QUICK, (c) => leave(c, HANG), 0, Infinity],
  };
  for (const [title, [normal, run, failures, dropLimit]] of Object.entries(cases)) {
    for (const adaptive of [false, true]) {
      const logger = { debug: String, info: String, warn: String };
      const circuit = new Client({ standalone: true, logger }).circuit("pay", {
        policy: { adaptive },
        dropLimit,
      });
      if (normal) await time.run(leave(circuit, normal));
      await time.run(run(circuit).catch(String));
      assert.equal((await circuit.status()).failures, failures, title);
    }
  }
});

test("a flowing stream that is left during a stall of the process is ignored", async (t) => {
  const client = new Client((await Cluster.start()).options);
  t.after(() => client.close());
  const [circuit, user] = [client.circuit("stream"), new AbortController()];
  await circuit.call(String);
  const stream = await circuit.callWithSignal(
    async function* (signal) {
      for (;;) yield await sleep(100, "", { signal });
    },
    { signal: user.signal },
  );
  for (let count = 0; count < 22; count++) await stream.next();
  const next = stream.next();
  setImmediate(() => {
    block(1000);
    user.abort();
  });
  await assert.rejects(next);
  const { ignored, failures } = await circuit.status();
  assert.deepEqual([ignored, failures], [1, 0]);
});
