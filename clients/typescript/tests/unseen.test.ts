/** The warning of failed responses and lazy queries. sdks.test.ts has that of streams. */

import assert from "node:assert/strict";
import { test } from "node:test";

import { Client, guardFetch } from "../src/index.js";

class SelectQueryBuilder {
  readonly execute = (): never => assert.fail();
  readonly toOperationNode = (): never => assert.fail();
}

test("a failed response or a lazy query causes one warning for its type, unless a rule judges it", async () => {
  const types: unknown[] = [];
  const logger = {
    debug: String,
    info: String,
    warn: (text: string) => types.push(/\((\w+)\)/.exec(text)?.[1]),
  };
  const circuit = new Client({ standalone: true, logger }).circuit("pay");
  const unavailable = new Response(null, { status: 503 });
  await guardFetch(circuit, { fetch: () => Promise.resolve(unavailable), isFailure: () => false })(
    "http://127.0.0.1/",
  );
  for (const result of [new Response(null, { status: 404 }), { status: 503 }, { status: 200, headers: {} }])
    await circuit.call(() => result);
  assert.equal(types.length, 0);
  const unseen = [unavailable, { statusCode: 500, headers: {} }, new SelectQueryBuilder()];
  for (const result of [...unseen, ...unseen]) await circuit.call(() => result);
  assert.deepEqual(types, ["Response", "Object", "SelectQueryBuilder"]);
  assert.equal((await circuit.status()).successes, 10);
});

test("a returned error of Supabase with a status from 500 causes the warning", async () => {
  const warnings: string[] = [];
  const logger = { debug: String, info: String, warn: (text: string) => warnings.push(text) };
  const circuit = new Client({ standalone: true, logger }).circuit("rows");
  const error = { code: "PGRST001", details: null, hint: null, message: "Database client error" };
  await circuit.call(() => ({ error: null, data: [], status: 200 }));
  await circuit.call(() => ({ error, data: null, status: 409 }));
  await circuit.call(() => ({ error: null, status: 503 }));
  assert.equal(warnings.length, 0);
  await circuit.call(() => ({ error, data: null, status: 503 }));
  assert.match(warnings.join(), /a response with a status from 500/);
  assert.equal((await circuit.status()).successes, 4);
});

test("the warning calls no getter of the program's response", async () => {
  let reads = 0;
  class Answer {
    readonly headers = {};
    get status(): number {
      reads += 1;
      return 503;
    }
  }
  await new Client({ standalone: true }).circuit("pay").call(() => new Answer());
  assert.equal(reads, 0);
});
