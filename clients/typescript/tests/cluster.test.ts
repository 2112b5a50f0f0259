/** What the conformance suite does not cover, with a real node. */

import assert from "node:assert/strict";
import { AsyncLocalStorage, AsyncResource } from "node:async_hooks";
import { getEventListeners, once } from "node:events";
import { createServer as createHttpServer } from "node:http";
import { connect, createServer } from "node:net";
import { before, describe, test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";

import axios from "axios";

import { admit } from "../src/admission/decide.js";
import { encodePolicy } from "../src/base/policy.js";
import {
  type Circuit,
  CircuitBreaker,
  type CircuitEvent,
  Client,
  type ClientOptions,
  guardFetch,
  type Policy,
  RejectedError,
} from "../src/index.js";
import { block, Cluster, HOST, listen, LONG_TIMEOUTS, Program, reservePort, until } from "./support.js";

let cluster: Cluster;
before(async () => {
  cluster = await Cluster.start();
});

const ALL_OPTIONS = {
  ...{ maxAttempts: "off", expiry: 1000, expiryStrategy: "progressive", initialExpiry: 1001 },
  ...{ maxExpiry: 9000, backoffFactor: 1.5, expiryJitter: 0.5, probeTimeout: 2000, minReporters: 2 },
  ...{ halfOpenMaxProbes: 2, halfOpenSuccesses: 3, halfOpenFailures: 4, halfOpenTimeout: 5000 },
  ...{ halfOpenTimeoutTo: "closed", windowCalls: 100, minimumCalls: 10, failureRateThreshold: 0.25 },
  ...{ failureCountThreshold: 7, slowCallDuration: 300, slowCallRateThreshold: 0.75, slowAsFailure: true },
  ...{ classes: { timeout: 2, 404: "ignored" }, rampDuration: 6000, rampMin: 0.5, honorRetryAfter: true },
  windowPerClient: true,
} as const satisfies Required<Omit<Policy, "window" | "adaptive">>;
const logger = { debug: String, info: String, warn: String };

function connected(t: TestContext, options: ClientOptions = {}): Client {
  const client = new Client({ ...cluster.options, ...options });
  t.after(() => client.close());
  return client;
}

describe("with a cluster", { concurrency: 3 }, () => {
  test("a breaker emits what happens in the fleet", async (t) => {
    const breaker = new CircuitBreaker(String, { client: connected(t), name: "events" });
    const events: string[] = [];
    for (const event of ["open", "halfOpen", "close"] as const) breaker.on(event, () => events.push(event));
    const other = connected(t).circuit("events");
    await other.open({ expiry: "never" });
    await until(() => events.length === 1);
    await other.open({ expiry: 1 });
    await until(() => events.length === 2);
    await until(() => other.call(() => true).catch(() => false));
    await until(() => events.length === 3);
    assert.deepEqual(events, ["open", "halfOpen", "close"]);
  });

  test("a report has the text that an error had in its call", async (t) => {
    const circuit = connected(t, { reasons: "text" }).circuit("changing", { policy: { maxAttempts: "off" } });
    const error = new Error(`to http://me:SECRET@bank ${"x".repeat(100_000)}`);
    await assert.rejects(circuit.call(() => Promise.reject(error)));
    Object.defineProperty(error, "message", { get: () => assert.fail("read after the call") });
    assert.equal((await circuit.status()).data.last_reason, "Error: to http://bank");
  });

  test("a date in Retry-After counts from the Date of its response", async (t) => {
    // The clock of this dependency is years ahead.
    const date = (ahead: number): string => new Date(Date.UTC(2100, 0) + ahead).toUTCString();
    const busy = createHttpServer((_request, response) => {
      response.writeHead(503, { Date: date(0), "Retry-After": date(200_000), Connection: "close" }).end();
    });
    const [client, url] = [connected(t), `http://${await listen(busy)}`];
    const attempts = [
      (circuit: Circuit): Promise<unknown> => guardFetch(circuit)(url),
      (circuit: Circuit): Promise<unknown> =>
        circuit.call(() => axios.get(url, { proxy: false })).catch(String),
    ];
    for (const [index, attempt] of attempts.entries()) {
      const circuit = client.circuit(`date ${index}`, { policy: { honorRetryAfter: true } });
      await circuit.register();
      await attempt(circuit);
      await until(async () => (await circuit.status()).state === "open" && circuit.state === "open");
      await assert.rejects(circuit.call(String), ({ retryAfter = 0 }: RejectedError) => {
        return retryAfter > 100_000 && retryAfter <= 200_000;
      });
    }
  });

  test("without a view, the declared policy gives the rules that a node would send", async (t) => {
    const policies: Policy[] = [
      { adaptive: true, failureCountThreshold: 3 },
      { adaptive: true, expiry: 1000 },
      { adaptive: true, expiry: "never", maxAttempts: 2 },
      { expiryStrategy: "progressive", initialExpiry: 2000 },
      { expiryStrategy: "progressive", maxExpiry: 9000 },
    ];
    const client = connected(t);
    for (const [index, policy] of policies.entries()) {
      const circuit = client.circuit(`declared ${index}`, { policy });
      const declared = circuit.gate.view.offline;
      await circuit.register();
      assert.deepEqual([circuit.gate.view.missing, declared], [false, circuit.gate.view.offline]);
    }
  });

  test("of many calls at once, one is the probe", async (t) => {
    const circuit = connected(t).circuit("probe", { policy: { probeTimeout: 600_000 } });
    await circuit.open({ expiry: 1 });
    await until(() => circuit.state === "half_open");
    let admitted = 0;
    await until(async () => {
      const calls = await Promise.allSettled(Array.from({ length: 50 }, () => circuit.acquire()));
      admitted += calls.filter((call) => call.status === "fulfilled").length;
      return admitted > 0;
    });
    assert.equal(admitted, 1);
  });

  test("a breaker lets opossum's options follow the deployment, also after another use", async (t) => {
    await connected(t, { logger })
      .circuit("deployed", { policy: { maxAttempts: 2 } })
      .register();
    const client = connected(t, { logger });
    await client.circuit("deployed").call(() => 1);
    const options = { client, name: "deployed", volumeThreshold: 33, followDeployment: true };
    await new CircuitBreaker(() => 1, options).fire();
    assert(await client.flush());
    const policy = (await cluster.circuit("deployed"))?.policy ?? {};
    assert.deepEqual([policy.max_attempts, policy.minimum_calls], [5, 33]);
  });

  test("the node takes each option of a policy, and refuses values beyond its limits", async (t) => {
    const policy = ALL_OPTIONS;
    const client = connected(t, { logger });
    const circuit = client.circuit("policy", { policy, metadata: { team: "shop" } });
    const { data } = await circuit.status();
    assert.deepEqual(data.metadata, { team: "shop" });
    const registered = (await cluster.circuit("policy"))?.policy ?? {};
    for (const [field, value] of Object.entries(circuit.gate.registration.policy)) {
      assert.deepEqual(field === "classes" ? { rules: registered[field] } : registered[field], value, field);
    }
    const refused = client.circuit("refused", { policy: { minReporters: 17 } });
    await assert.rejects(refused.register(), { name: "ClusterError", temporary: false });
    assert.equal(await refused.call(() => 1), 1);
    assert.match(client.health().lastError ?? "", /min_reporters/);
  });

  test("the options of a policy are those of the node's schema", async () => {
    const { components } = await cluster.request("/openapi.json");
    const { schemas } = components as { schemas: { Policy: { properties: object } } };
    const fields = Object.keys(encodePolicy({ ...ALL_OPTIONS, adaptive: true }));
    const ofOperators = ["background_services"];
    assert.deepEqual([...fields, ...ofOperators].sort(), Object.keys(schemas.Policy.properties).sort());
  });

  test("a view with shedding admits its share, whatever its ramp", () => {
    const { gate } = new Client({ standalone: true }).circuit("shed");
    const shedding = { share: 0.25, reason: "overloaded" };
    gate.state.feed = { offlineAt: Infinity, awaitUntil: 0, need: () => 0 };
    gate.onView({ name: gate.name, admit: "all", shedding, ramp: { total_ms: 1e9, min: 0 } }, true);
    const answers = Array.from({ length: 4000 }, () => admit(gate, Infinity, undefined, false));
    const rejections = answers.filter((answer) => answer instanceof RejectedError);
    assert(Math.abs(rejections.length - 3000) < 250);
    assert.deepEqual([rejections[0]?.reason, rejections[0]?.retryAfter], ["overloaded", 100]);
  });

  test("only calls inside a running call share its place", async () => {
    const client = new Client({ standalone: true });
    const [circuit, other] = [client.circuit("pay"), client.circuit("mail")];
    const view = { name: circuit.gate.name, admit: "all", report: { load: true } } as const;
    const limit = { shedding: { share: 0, reason: "overloaded" }, limit: { running: 1, share: 1 } };
    for (const { gate } of [circuit, other]) {
      gate.state.feed = { offlineAt: Infinity, awaitUntil: 0, need: () => 0 };
      gate.onView(view, true);
    }
    const passes = (): Promise<boolean> => circuit.call(() => true).catch(() => false);
    const stranger = AsyncResource.bind(() => other.call(passes));
    const leaked = await circuit.call(async () => {
      circuit.gate.onView({ ...view, ...limit }, true);
      const inner = [passes(), other.call(passes), circuit.call(passes), stranger()];
      assert.deepEqual(await Promise.all(inner), [true, true, true, false]);
      return AsyncResource.bind(passes);
    });
    await circuit.call(async () => {
      assert.equal(await leaked(), false);
      circuit.gate.onView({ name: view.name, admit: "none", state: "open" }, true);
      assert.equal(await passes(), false);
    });
  });

  test("background work has no context of a request", async (t) => {
    const storage = new AsyncLocalStorage<string>();
    const stores: unknown[] = [];
    const note = (): number => stores.push(storage.getStore());
    await storage.run("first request", async () => {
      const client = connected(t, { onConnectivity: note });
      const breaker = new CircuitBreaker(String, { client, name: "context" }).on("open", note);
      await client.subscribe(note, { circuits: [breaker.circuit] });
      await breaker.circuit.open();
    });
    await until(() => stores.length >= 3);
    assert.deepEqual(new Set(stores), new Set([undefined]));
  });

  test("global-agent gets no request of the client", async () => {
    let requests = 0;
    const proxy = await listen(createServer((socket) => [requests++, socket.destroy()]));
    const program = new Program(
      `await import(${JSON.stringify(require.resolve("global-agent/bootstrap"))});
       const client = new brama.Client(${JSON.stringify(LONG_TIMEOUTS)});
       await client.circuit("proxied").call(String);
       console.log(await client.close());`,
      { ...cluster.environment, GLOBAL_AGENT_HTTP_PROXY: `http://${proxy}` },
    );
    assert.deepEqual([await program.line(), requests], ["true", 0]);
  });

  test("many readers of a status share a few connections", async (t) => {
    const client = connected(t);
    const circuit = client.circuit("status");
    await Promise.all(Array.from({ length: 60 }, () => circuit.status()));
    assert(client.runtime.context.connections.size <= 13);
  });

  test("a subscription can name 1,000 circuits", async (t) => {
    const client = connected(t);
    const circuits = Array.from({ length: 1000 }, (_, number) => client.circuit(`many-${number}`));
    const names: unknown[] = [];
    await client.subscribe((event) => names.push(event.circuit), { circuits });
    for (const name of ["not among them", "many-999"]) await client.circuit(name).open();
    await until(() => names.length > 0);
    assert.equal(names[0], "many-999");
  });

  test("an exit says what it gives up", async () => {
    const program = new Program(
      `const logger = { debug() {}, info() {}, warn: console.log };
       await new brama.Client({ ...${JSON.stringify(LONG_TIMEOUTS)}, logger }).circuit("exits").call(String);
       process.exit();`,
      cluster.environment,
    );
    assert.match((await program.line()) ?? "", /^1 outcomes are dropped/);
  });

  test("a subscription continues after a cursor", async (t) => {
    const client = connected(t);
    const circuit = client.circuit("a/b c", { scope: "żółw &" });
    const [first, second]: [CircuitEvent[], CircuitEvent[]] = [[], []];
    const subscription = await client.subscribe((event) => first.push(event), { circuits: [circuit] });
    await circuit.open({ reason: "maintenance" });
    await until(() => first.length > 0);
    subscription.close();
    await circuit.reset();
    await client.subscribe((event) => second.push(event), { scope: circuit.scope, after: first[0]?.cursor });
    await until(() => second.length > 0);
    const seen = [...first, ...second].map((event) => [event.circuit, event.newState]);
    assert.deepEqual(seen.slice(0, 2).flat(), ["a/b c", "open", "a/b c", "closed"]);
    await assert.rejects(client.subscribe(String, { events: ["no_such_event"] }), { status: 400 });
  });

  test("without a stream, a call with an old state waits for the current one", async (t) => {
    const client = connected(t, { stream: false, reportInterval: 60_000 });
    const circuit = client.circuit("serverless");
    await circuit.call(String);
    assert(await client.flush());
    assert.equal((await cluster.circuit("serverless"))?.totals.successes, 1);
    await until(() => client.health().connected);
    await cluster.request("/v1/circuits/serverless/open", { reason: "meanwhile" });
    // The views become old.
    await sleep(1100);
    await assert.rejects(circuit.call(String), { reason: "meanwhile" });
    assert.equal(client.runtime.context.nodes.streaming, undefined);
  });

  test("a closed client decides alone", async (t) => {
    const client = connected(t, { logger });
    const circuit = client.circuit("closed", { policy: { maxAttempts: 1 } });
    await circuit.call(String);
    assert(await client.close());
    const { connected: isConnected, dropped } = client.health();
    assert.deepEqual([isConnected, dropped, client.runtime.context.connections.size], [false, 0, 0]);
    (await circuit.acquire()).fail("boom");
    await assert.rejects(circuit.call(String), { reason: "boom" });
  });

  test("a stopped process opens nothing with its old failures, and learns the state", async () => {
    const program = new Program(
      `import { readSync, writeSync } from "node:fs";
       const client = new brama.Client(${JSON.stringify(LONG_TIMEOUTS)});
       const options = { client, name: "stopped", timeout: 100, classify: () => "reset", policy: { maxAttempts: 2, window: 600000 } };
       const hanging = new brama.CircuitBreaker(() => new Promise(String), options).fallback(String);
       const other = client.circuit("opened");
       await Promise.all([hanging.circuit.register(), other.register()]);
       await Promise.all([hanging.circuit.call(String), other.call(String)]);
       const running = Array.from({ length: 10 }, () => hanging.fire());
       writeSync(1, "ready\\n");
       readSync(0, Buffer.alloc(1));
       console.log(await other.call(String).catch((error) => error.reason));
       await Promise.all(running);
       const { state, failures } = await hanging.circuit.status();
       console.log(state, failures);`,
      cluster.environment,
    );
    assert.equal(await program.line(), "ready");
    program.process.kill("SIGSTOP");
    await cluster.request("/v1/circuits/opened/open", { reason: "meanwhile", expiry: { never: true } });
    await sleep(3600);
    program.process.kill("SIGCONT");
    program.process.stdin.end();
    assert.deepEqual([await program.line(), await program.line()], ["meanwhile", "closed 10"]);
    assert.equal(await program.exit, 0);
  });
});

test("while the node hangs, waits leave the callers their time", async (t) => {
  const endpoints = await listen(createServer());
  const client = new Client({ endpoints, logger, ...LONG_TIMEOUTS });
  t.after(() => client.close(0));
  const circuit = client.circuit("pay");
  const { signal } = new AbortController();
  const began = performance.now();
  const calls = Array.from({ length: 20 }, () => circuit.call(() => 1, { signal }));
  assert.equal(getEventListeners(signal, "abort").length, 1);
  await Promise.all([...calls, circuit.call(() => 1, { timeout: 1000 })]);
  assert(performance.now() - began < LONG_TIMEOUTS.acquireTimeout / 2);
  assert.equal(getEventListeners(signal, "abort").length, 0);
});

test("the refusal of a low feature level reaches the log", async (t) => {
  const detail = "this client needs feature level 7: run `brama cluster upgrade`";
  const answer = JSON.stringify({ reason: "REFUSED", detail });
  const endpoints = await listen(createHttpServer((_, response) => response.writeHead(501).end(answer)));
  const warnings: string[] = [];
  const client = new Client({ endpoints, logger: { ...logger, warn: (text) => warnings.push(text) } });
  t.after(() => client.close(0));
  await client.circuit("pay").call(String);
  await until(() => warnings.some((text) => text.includes(detail)));
});

test("actions that block for seconds and fail open their circuit", async (t) => {
  const circuit = connected(t).circuit("blocking", { policy: { maxAttempts: 1 } });
  await circuit.status();
  await assert.rejects(circuit.call(() => [block(3200), assert.fail()]));
  assert.equal((await circuit.status()).state, "open");
});

test("a client spares a busy node", async (t) => {
  const busy = await Cluster.start();
  const body = (instance: number): object => ({
    client: { instance: `${instance}` },
    circuits: [{ name: { identifier: "other" } }],
    heartbeat_ms: 10_000,
  });
  for (let number = 0; number < 110; number++) {
    const stream = await busy.send("/v1/client/watch", body(number));
    t.after(() => stream.destroy());
  }
  const client = new Client(busy.options);
  const circuit = client.circuit("pay");
  await circuit.open();
  await until(() => client.runtime.context.attemptTimeout >= 2200);
  await circuit.open({ expiry: 1 });
  await until(() => circuit.call(() => true).catch(() => false));
  assert.equal((await circuit.status()).state, "closed");
  assert(await client.close());
});

describe("a process ends by itself", { concurrency: 2 }, () => {
  const source = (options: ClientOptions): string => `
    const logger = { debug() {}, info() {}, warn() {} };
    for (const stream of [true, false]) {
      const client = new brama.Client({ ...${JSON.stringify(options)}, stream, logger });
      const breaker = new brama.CircuitBreaker((work) => work(), { client, name: "exit", timeout: 1e9 });
      breaker.on("open", String).fallback(String);
      await client.subscribe(String);
      await breaker.fire(() => Promise.reject(new Error("boom")));
      await client.flush();
      await breaker.fire(String);
    }
    console.log("done");`;

  async function ends(options: ClientOptions): Promise<void> {
    const program = new Program(source({ timeout: 150, acquireTimeout: 150, ...options }));
    assert.deepEqual([await program.line(), await program.exit], ["done", 0]);
  }

  test("with a cluster", () => ends(cluster.options));

  test("if connections are refused", async () => ends({ endpoints: `localhost:${await reservePort()}` }));

  test("if the node is silent", async () => ends({ endpoints: await listen(createServer()) }));

  test("if the answers are no JSON of a node", async () => {
    const answers = ["null", '{"has_quorum": true}', '{"has_quorum": true, "header": {}, "views": [7]}', "<"];
    let count = 0;
    const server = createServer((socket) => {
      const body = `${answers[count++ % answers.length]}`;
      socket.on("error", String).once("data", (request) => {
        const text = request.includes("/sync") ? body : `data: ${body}\n\n`;
        socket.end(`HTTP/1.1 200 OK\r\nContent-Length: ${text.length}\r\n\r\n${text}`);
      });
    });
    await ends({ endpoints: await listen(server) });
  });

  test("if no connection is ever made", async (t) => {
    // When the backlog of a server is full, the kernel drops further attempts.
    const server = new Program(
      `import { readSync, writeSync } from "node:fs";
       import { createServer } from "node:net";
       const server = createServer().listen({ host: "${HOST}", port: 0, backlog: 1 }, () => {
         writeSync(1, server.address().port + "\\n");
         readSync(0, Buffer.alloc(1));
         process.exit();
       });`,
    );
    const port = Number(await server.line());
    for (const socket of [connect(port, HOST), connect(port, HOST)]) {
      t.after(() => socket.destroy());
      await once(socket, "connect");
    }
    await ends({ endpoints: `${HOST}:${port}` });
  });
});
