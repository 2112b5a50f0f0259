/** The text of an error stays in its process, unless the program sends it. */

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { request } from "node:https";
import { createServer as createTcpServer } from "node:net";
import { test, type TestContext } from "node:test";

import axios from "axios";
import { DatabaseError, Pool } from "pg";

import {
  type Circuit,
  CircuitBreaker,
  Client,
  type ClientOptions,
  guardFetch,
  RejectedError,
  TimeoutError,
} from "../src/index.js";
import { describeError } from "../src/outcome/failure.js";
import { Cluster, HOST, listen, reservePort, until } from "./support.js";

const MARKER = "MARKER4711";
const policy = { maxAttempts: 1, expiry: 3_600_000 };
let cluster: Promise<Cluster> | undefined;

interface Recorded {
  readonly client: Client;
  /** The paths, headers and bodies of all requests to the node. */
  readonly sent: string[];
  readonly log: string[];
}

/** A client whose requests pass a recording proxy on their way to a node. */
async function recorded(t: TestContext, options: ClientOptions = {}): Promise<Recorded> {
  const { endpoints, ca, ...rest } = (await (cluster ??= Cluster.start())).options;
  const [sent, log]: [string[], string[]] = [[], []];
  const proxy = createServer((near, answer) => {
    const { method, url = "", headers } = near;
    const index = sent.push(url + JSON.stringify(headers)) - 1;
    near.on("data", (chunk) => (sent[index] = `${sent[index] ?? ""}${String(chunk)}`));
    const far = request(`https://${String(endpoints)}${url}`, {
      method,
      headers,
      ca: readFileSync(ca ?? ""),
      agent: false,
    });
    far.on("response", (got) => got.pipe(answer.writeHead(got.statusCode ?? 502, got.headers)));
    far.on("error", () => answer.destroy());
    answer.on("close", () => far.destroy());
    near.pipe(far);
  });
  const logger = { debug: String, info: String, warn: (line: string) => log.push(line) };
  const client = new Client({ ...rest, endpoints: await listen(proxy), logger, ...options });
  t.after(() => client.close(0));
  return { client, sent, log };
}

function error(fields: object): Error {
  return Object.assign(new Error(`no user ${MARKER}`), fields);
}

function reasonOf(thrown: unknown, errorClass?: string): string {
  return describeError(thrown, { typeOnly: true, errorClass }).reason;
}

test("no request has the text of an error, unless the client is set to send it", async (t) => {
  const url = `http://${HOST}:${await reservePort()}/bot${MARKER}?key=hunter2`;
  const wrap = (cause: unknown): never => {
    throw new Error(`cannot get ${url}`, { cause });
  };
  const get = (): Promise<Response> => fetch(url).catch(wrap);
  const group = async (): Promise<never> => {
    throw new AggregateError([error({}), await get().catch((thrown: unknown) => thrown)], MARKER);
  };
  const cases: [(circuit: Circuit, client: Client) => Promise<unknown>, string][] = [
    [(circuit) => circuit.call(get), "Error: ECONNREFUSED"],
    [(circuit) => circuit.call(() => axios.get(url, { proxy: false }).catch(wrap)), "Error: ECONNREFUSED"],
    [(circuit) => circuit.call(group), "AggregateError: ECONNREFUSED"],
    [(circuit) => circuit.call(() => Promise.reject(MARKER as unknown as Error)), "error"],
    [(circuit) => guardFetch(circuit, { fetch: get })(url), "Error: ECONNREFUSED"],
    [({ name }, client) => new CircuitBreaker(get, { name, client, policy }).fire(), "Error: ECONNREFUSED"],
    [
      async (circuit) => {
        const call = await circuit.acquire();
        await get().catch((thrown: unknown) => call.fail(thrown, { errorClass: "own" }));
      },
      "Error: ECONNREFUSED",
    ],
  ];
  for (const reasons of [undefined, "text"] as const) {
    const { client, sent, log } = await recorded(t, { reasons });
    for (const [index, [fail, expected]] of cases.entries()) {
      const name = `${reasons ?? "default"}-${index}`;
      const circuit = client.circuit(name, { policy });
      await circuit.register();
      await fail(circuit, client).catch(String);
      const reason = String((await circuit.status()).data.last_reason);
      if (reasons) assert.match(reason, new RegExp(MARKER));
      else assert.equal(reason, expected);
      await assert.rejects(circuit.call(String), RejectedError);
      await until(() => log.some((line) => line.includes(`${name} rejects calls`) && line.includes(MARKER)));
    }
    await client.close();
    assert.equal(sent.join().includes(MARKER), reasons === "text");
    assert.doesNotMatch(sent.join() + log.join(), /hunter2/);
  }
});

test("a stated reason is stored, and so are the codes of a declined card", async (t) => {
  const { client, sent } = await recorded(t);
  const circuit = client.circuit("stated");
  (await circuit.acquire()).fail("over the quota, token=1");
  assert.equal((await circuit.status()).data.last_reason, "over the quota, token=***");
  const declined = error({ name: "CardError", status: 402, code: "expired_card" });
  await assert.rejects(circuit.call(() => Promise.reject(declined)));
  assert.equal((await circuit.status()).data.last_reason, "CardError: HTTP status 402, expired_card");
  assert.match(sent.join(), /"codes":\["expired_card","CardError"\]/);
});

test("a reason has what the error says apart from its text, also with a chosen class", () => {
  const [reset, busy] = [error({ code: "ECONNRESET" }), error({ status: 503, code: "ERR_BAD_RESPONSE" })];
  const full = Object.assign(new DatabaseError(MARKER, 0, "error"), { code: "53300", severity: "FATAL" });
  const cases: [unknown, string][] = [
    [new TypeError("fetch failed", { cause: reset }), "TypeError: ECONNRESET"],
    [busy, "Error: HTTP status 503"],
    [full, "DatabaseError: SQLSTATE 53300"],
    [
      error({ code: "ER_CON_COUNT_ERROR", errno: 1040, sqlState: "08004" }),
      "Error: SQLSTATE 08004, error 1040, ER_CON_COUNT_ERROR",
    ],
    [error({ code: 14, details: MARKER, metadata: {} }), "Error: UNAVAILABLE"],
    [error({ code: "ENOENT" }), "Error: ENOENT"],
    [error({ cause: new SyntaxError(MARKER) }), "Error: caused by SyntaxError"],
    [new RangeError(MARKER, { cause: error({}) }), "RangeError"],
    [Object.assign(new AggregateError([busy, reset]), { code: "ECONNRESET" }), "AggregateError: ECONNRESET"],
    [new AggregateError([error({}), busy, reset]), "AggregateError: HTTP status 503"],
    [Object.assign(new TimeoutError(5), { message: MARKER }), "TimeoutError: timed out after 5 ms"],
  ];
  for (const [thrown, reason] of cases)
    assert.deepEqual([reasonOf(thrown), reasonOf(thrown, "own")], [reason, reason]);
});

test("a field that holds a message gives no class, no fact and no reason", () => {
  for (const message of [`no user ${MARKER}`, `https://bank/${MARKER}`, `${MARKER}@example.com`]) {
    const thrown = error({
      name: message,
      code: message,
      reason: message,
      type: message,
      cause: { code: message },
    });
    const { reason, errorClass, facts } = describeError(thrown, { typeOnly: true });
    assert.deepEqual([reason, errorClass, facts], ["error", "", undefined]);
    const rules = { states: (name: string) => name === message, counts: () => true, ignores: () => false };
    assert.equal(describeError(thrown, { rules }).errorClass, message);
  }
  assert.equal(describeError(error({ code: "auth/invalid-email" })).errorClass, "auth/invalid-email");
});

test("the reasons of pg tell a refused connection from a full pool", async () => {
  const failure = (pool: Pool): Promise<unknown> => pool.query("select 1").catch((thrown: unknown) => thrown);
  assert.equal(
    reasonOf(await failure(new Pool({ host: HOST, port: await reservePort() }))),
    "Error: ECONNREFUSED",
  );
  // AuthenticationOk and ReadyForQuery let the pool keep its only connection.
  const welcome = Buffer.from("5200000008000000005a0000000549", "hex");
  const address = await listen(createTcpServer((socket) => socket.once("data", () => socket.write(welcome))));
  const pool = new Pool({ connectionString: `postgres://me@${address}/db`, max: 1 });
  const held = await pool.connect();
  pool.options.connectionTimeoutMillis = 10;
  assert.equal(reasonOf(await failure(pool)), "Error: caused by PoolTimeout");
  held.release(true);
});

test("a reason that is built later describes the error as it was thrown", () => {
  for (const fields of [{ code: "ENOENT" }, { code: "ENOENT", request: {} }]) {
    const thrown = error(fields);
    const failure = describeError(thrown, { typeOnly: true });
    Object.assign(thrown, { name: "Other", message: "amended", code: "EPERM" });
    assert.deepEqual([failure.reason, failure.text], ["Error: ENOENT", `Error: no user ${MARKER}`]);
  }
});
