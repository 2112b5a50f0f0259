/**
 * A cancellation does not count as a failure. If all come after one wait, calls are throttled.
 */

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { test } from "node:test";

import { type Circuit, Client, guardFetch, RejectedError } from "../src/index.js";
import { FakeTime } from "./fake-time.js";

const HANG = 600_000;
const logger = { debug: String, info: String, warn: String };

test("only calls that are all cancelled after the same wait are throttled", async (t) => {
  const time = new FakeTime(t);
  const after = (callerTimeout: number): AbortSignal => {
    const controller = new AbortController();
    setTimeout(() => controller.abort(new Error("the user has timed out")), callerTimeout);
    return controller.signal;
  };
  const leave = (circuit: Circuit, callerTimeout: number, takes = HANG): Promise<unknown> =>
    circuit.callWithSignal((signal) => time.sleep(takes, signal), { signal: after(callerTimeout) });
  const leaveStream = async (circuit: Circuit): Promise<void> => {
    const stream = await circuit.callWithSignal(
      async function* (signal) {
        for (;;) yield await time.sleep(100, signal).then(String);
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
  type Call = (circuit: Circuit, index: number) => Promise<unknown>;
  // Each case has the time between the starts of its 100 calls, and whether they are throttled.
  const cases: Record<string, [number, Call, boolean]> = {
    "a hang": [100, (c) => leave(c, 1000), true],
    "a body that never begins": [100, (c) => leaveDownload(c, HANG), true],
    "one loop of long polls": [1301, (c) => leave(c, 1300), false],
    "users who leave": [100, (c, index) => leave(c, 1000 + ((index * 1637) % 5000)), false],
    "a deployment": [100, (c, index) => leave(c, 20_000 - 100 * index), false],
    "a group": [0, (c) => leave(c, 1000), false],
    "short waits": [100, (c) => leave(c, 200), false],
    "some answers": [100, (c, index) => leave(c, 1000, index % 4 ? HANG : 900), false],
    "flowing streams": [100, leaveStream, false],
    "flowing bodies": [100, (c) => leaveDownload(c, 100), false],
  };
  for (const [title, [gap, call, isThrottled]] of Object.entries(cases)) {
    for (const adaptive of [false, true]) {
      const circuit = new Client({ standalone: true, logger }).circuit("pay", { policy: { adaptive } });
      const calls = Array.from({ length: 100 }, (_, index) =>
        time
          .sleep(gap * index)
          .then(() => call(circuit, index))
          .catch((error: unknown) => error),
      );
      const rejections = (await time.run(Promise.all(calls))).filter((end) => end instanceof RejectedError);
      assert.ok(isThrottled ? rejections.length >= 65 : rejections.length === 0, title);
      for (const { rejectionCause } of rejections) assert.equal(rejectionCause, "unanswered");
      assert.equal((await circuit.status()).failures, 0, title);
    }
  }
});

test("the reason of an abort is no failure, even if the client does not get the signal", async (t) => {
  const server = createServer(({ url, socket }, response) => {
    if (url === "/body") response.write("part");
    if (url === "/reset") socket.destroy();
    if (url === "/proxy") response.writeHead(503, { "Brama-Rejected": "open" }).end();
    if (url === "/down") response.writeHead(503).end();
  }).listen(0, "127.0.0.1");
  t.after(() => server.close().closeAllConnections());
  await once(server, "listening");
  const origin = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const failuresOf = async (path: string, reason?: unknown): Promise<number> => {
    const circuit = new Client({ standalone: true, logger }).circuit("pay");
    const user = new AbortController();
    const signal = reason === undefined ? AbortSignal.timeout(500) : user.signal;
    server.once("request", () => path !== "/reset" && setTimeout(() => user.abort(reason), 100));
    const read = async (): Promise<Response> => {
      const response = await fetch(origin + path, { signal });
      await response.text();
      return response;
    };
    await circuit.call(read).catch(String);
    const { failures, ignored } = await circuit.status();
    assert.equal(failures + ignored, 1);
    return failures;
  };
  for (const path of ["/", "/body"])
    for (const reason of [new Error("left"), "left"]) assert.equal(await failuresOf(path, reason), 0, path);
  assert.equal(await failuresOf("/"), 1);
  assert.equal(await failuresOf("/reset", "left"), 1);
  assert.equal(await failuresOf("/proxy"), 0);
  assert.equal(await failuresOf("/down"), 1);
});
