/** Answers the requests of the judge. ../README.md specifies them. */

import assert from "node:assert/strict";
import { createInterface } from "node:readline";

import { Client, RejectedError } from "../src/index.js";
import { type Caller, LIBRARIES, type Work } from "./libraries.mjs";

/** Each request has some of these fields. */
interface Request extends Work {
  op: string;
  circuit: string;
  library: string;
  url: string;
  timeout_ms: number;
}

const ADAPTIVE = { policy: { adaptive: true } };
const client = new Client({ timeout: 30_000 });
const callers = new Map<string, Caller>();

async function call({ circuit, library, url, timeout_ms: timeout, ...work }: Request): Promise<object> {
  assert.match(url, /^(http|postgres|redis):\/\/([\w:-]+@)?127\.0\.0\.1:\d+(\/|$)/);
  const key = `${library} ${url} ${timeout}`;
  const caller = callers.get(key) ?? (await LIBRARIES[library]?.create(url, timeout));
  assert(caller, `there is no library ${library}`);
  callers.set(key, caller);
  try {
    await caller(client.circuit(circuit, ADAPTIVE), work);
    return { result: "ok" };
  } catch (error) {
    return error instanceof RejectedError ? { result: "rejected" } : { result: "error", text: String(error) };
  }
}

async function answer(request: Request): Promise<object> {
  switch (request.op) {
    case "libraries": {
      const all = Object.entries(LIBRARIES);
      return {
        apis: Object.fromEntries(all.map(([name, { api }]) => [name, api])),
        streams: all.filter(([, { streams }]) => streams).map(([name]) => name),
      };
    }
    case "register":
      await client.circuit(request.circuit, ADAPTIVE).register();
      return {};
    case "call":
      return call(request);
    case "flush":
      assert(await client.flush(), "not all outcomes are acknowledged");
      return {};
    default:
      throw new Error(`there is no request ${request.op}`);
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  const reply = await answer(JSON.parse(line) as Request).catch((error: unknown) => ({
    error: String(error),
  }));
  console.log(JSON.stringify(reply));
}
await client.close();
