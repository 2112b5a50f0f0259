/** Obeys the commands of the runner. ../README.md specifies them. */

import assert from "node:assert/strict";
import { createInterface } from "node:readline";

import {
  type Circuit,
  Client,
  RejectedError,
  TimeoutError,
} from "../../../../clients/typescript/src/index.js";
import { SHAPES } from "./shapes.mjs";
import { consume, type Guard, WAYS, type Work } from "./ways.mjs";
import { Job, type Kind, print, UnreadableBody, WorkError } from "./work.mjs";

/** Each command has some of these fields. */
interface Command {
  do: string;
  id?: number;
  client: string;
  endpoint: string | null;
  circuit: string;
  way: string;
  adaptive: boolean;
  max_attempts: number | null;
  timeout_ms: number | null;
  fallback: boolean;
  expiry_ms: number;
  calls: string[];
  work: Kind;
  error: string;
  limit_ms: number | null;
  nested: boolean;
  group: boolean;
}

const clients = new Map<string, Client>();
const circuits = new Map<string, { circuit: Circuit; guard: Guard; calls: string[] }>();
const jobs = new Map<string, Job>();

function find<Value>(values: Map<string, Value>, name: string): Value {
  return values.get(name) ?? assert.fail(`there is no ${name}`);
}

function connect({ client, endpoint }: Command): void {
  const made = new Client({
    ...(endpoint ? { endpoints: endpoint } : { standalone: true }),
    onCall: ({ name }, outcome) => print("counted", { circuit: name, outcome }),
  });
  clients.set(client, made);
}

async function declare(command: Command): Promise<void> {
  const timeout = command.timeout_ms ?? false;
  const policy = { adaptive: command.adaptive, maxAttempts: command.max_attempts ?? undefined };
  const circuit = find(clients, command.client).circuit(command.circuit, { policy, timeout });
  const guard = WAYS[command.way]?.make(circuit, { timeout, fallback: command.fallback });
  assert(guard, `there is no way ${command.way}`);
  circuits.set(command.circuit, { circuit, guard, calls: [] });
  await circuit.register();
}

async function close(name: string): Promise<void> {
  const client = find(clients, name);
  clients.delete(name);
  for (const { circuit, calls } of circuits.values()) {
    if (circuit.client !== client) continue;
    circuits.delete(circuit.name);
    for (const call of calls) jobs.delete(call);
  }
  await client.close();
}

function start(command: Command): void {
  const { guard, calls } = find(circuits, command.circuit);
  const started = command.calls.map((call) => new Job(call, command.error));
  for (const job of started) {
    jobs.set(job.call, job);
    calls.push(job.call);
    run(job, guard, command).then(
      (value) => print("ended", { call: job.call, got: typeof value === "string" ? value : nameOf(value) }),
      (error: unknown) => {
        print("ended", { call: job.call, got: error === job.raised ? "error" : nameOf(error) });
        if (command.group) for (const { controller } of started) controller.abort();
      },
    );
  }
}

async function run(job: Job, guard: Guard, { work, nested, limit_ms: limit }: Command): Promise<unknown> {
  if (limit !== null) {
    // Inside `AbortSignal.any`, Node.js 20 can collect this signal before its time.
    const timer = AbortSignal.timeout(limit);
    timer.addEventListener("abort", () => job.controller.abort(timer.reason));
  }
  const inner: Work = (signal, yields) => job.work(work, signal, yields);
  return consume(await guard(nested ? (signal) => guard(inner, signal) : inner, job.controller.signal));
}

function nameOf(error: unknown): string {
  if (error instanceof WorkError) return "error";
  if (error instanceof RejectedError) return "rejected";
  if (error instanceof TimeoutError) return "timeout";
  if (!(error instanceof Error)) return `other:${typeof error}`;
  if (error.name === "TimeoutError") return "limit";
  return error.name === "AbortError" ? "cancelled" : `other:${error.name}`;
}

/** Gives the further fields of `done`. */
async function obey(command: Command): Promise<object> {
  switch (command.do) {
    case "connect":
      connect(command);
      break;
    case "declare":
      await declare(command);
      break;
    case "open":
      await find(circuits, command.circuit).circuit.open({ expiry: command.expiry_ms });
      break;
    case "state":
      return { state: find(circuits, command.circuit).circuit.state };
    case "flush":
      assert(await find(clients, command.client).flush(), "not all outcomes are acknowledged");
      break;
    case "close":
      await close(command.client);
      break;
    case "call":
      start(command);
      break;
    case "release":
      for (const call of command.calls) jobs.get(call)?.release();
      break;
    case "feed":
      for (const call of command.calls) jobs.get(call)?.feed?.();
      break;
    case "cancel":
      for (const call of command.calls) jobs.get(call)?.controller.abort();
      break;
    default:
      assert.equal(command.do, "ping");
  }
  return {};
}

async function answer(command: Command): Promise<void> {
  const { id } = command;
  if (id === undefined) await obey(command);
  else print("done", { id, ...(await obey(command).catch((error: unknown) => ({ error: String(error) }))) });
}

process.on("unhandledRejection", (error) => {
  if (!(error instanceof UnreadableBody)) throw error;
  error.job.effect("unhandled");
});
print("ways", {
  ways: Object.fromEntries(Object.entries(WAYS).map(([name, { lacks }]) => [name, lacks])),
  errors: Object.keys(SHAPES),
});
createInterface({ input: process.stdin })
  .on("line", (line) => void answer(JSON.parse(line) as Command))
  .on("close", () => process.exit());
