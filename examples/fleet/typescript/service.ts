/** A checkout service in TypeScript. ../README.md describes it. */

import { createServer } from "node:http";

import { CircuitBreaker, Client, RejectedError } from "brama-client";

type Answer = [status: number, text: string];

async function charge(signal: AbortSignal): Promise<Answer> {
  const response = await fetch(process.env.PAYMENTS_URL ?? "", { signal });
  await response.text();
  if (!response.ok) throw new Error(`HTTP status ${response.status}`);
  return [200, "paid\n"];
}

const payments = CircuitBreaker.withSignal(charge, {
  client: new Client({ service: "checkout-typescript", unreachableAfter: 30_000 }),
  name: "payments",
  timeout: 10_000,
  policy: { maxAttempts: 3 },
});
payments.fallback((error) => (error instanceof RejectedError ? [503, "rejected\n"] : [502, "failed\n"]));

await payments.circuit.register();
createServer((_request, response) => {
  void payments.fire().then(([status, text]) => response.writeHead(status).end(text));
}).listen(Number(process.env.PORT), "127.0.0.1");
