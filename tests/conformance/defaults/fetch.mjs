// Guards `fetch`, as blocking.py guards `requests.get`. It has the same input and output.

import { json } from "node:stream/consumers";
import { setTimeout } from "node:timers/promises";
import { CircuitBreaker, RejectedError } from "../../../clients/typescript/dist/index.js";

const job = await json(process.stdin);

/** @param {string} url */
async function get(url) {
  const response = await fetch(url);
  if (job.way === "raised" && !response.ok) throw new Error(`HTTP ${response.status}`);
  return response;
}

const breaker = new CircuitBreaker(get, { name: job.circuit, policy: { adaptive: true } });
const admitted = [];
for (const url of job.urls) {
  const result = await breaker.fire(url).catch((error) => error);
  admitted.push(!(result instanceof RejectedError));
  await setTimeout(100);
}
console.log(JSON.stringify(admitted));
