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
