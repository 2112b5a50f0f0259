/** The driver of this client. tests/conformance/README.md specifies its commands. */

import { createInterface } from "node:readline";

import {
  BramaError,
  type Call,
  type Circuit,
  CircuitBreaker,
  Client,
  type ClientOptions,
  type Policy,
  RejectedError,
} from "../src/index.js";

/** Each command has some of these fields. */
interface Command {
  op: string;
  name: { identifier: string; scope?: string };
  report_interval_ms?: number;
  acquire_timeout_ms?: number;
  unreachable_after_ms?: number;
  on_unreachable?: ClientOptions["onUnreachable"];
  standalone?: boolean;
  policy: { max_attempts?: number; expiry_ms?: number };
  outcomes: string;
  error?: string;
  call: string;
  outcome: "success" | "failure" | "ignored" | "cancelled";
  reason?: string;
  class?: string;
  retry_after_ms?: number;
  timeout_ms: number;
}

let client: Client;
const calls = new Map<string, Call>();
const declared = new Set<string>();
const events: string[] = [];

function circuit({ name }: Command, policy?: Policy): Circuit {
  return client.circuit(name.identifier, { scope: name.scope, policy });
}

function create(command: Command): void {
  client = new Client({
    timeout: 30_000,
    stream: !process.argv.includes("--no-stream"),
    standalone: command.standalone,
    reportInterval: command.report_interval_ms,
    acquireTimeout: command.acquire_timeout_ms,
    unreachableAfter: command.unreachable_after_ms,
    onUnreachable: command.on_unreachable,
  });
}

async function register(command: Command): Promise<void> {
  const { max_attempts: maxAttempts, expiry_ms: expiry } = command.policy;
  const handle = circuit(command, { maxAttempts, expiry });
  const key = JSON.stringify(command.name);
  // The first time, this is left to the first call, as in most programs.
  if (declared.has(key)) await handle.register();
  declared.add(key);
}

async function makeCalls({ name, outcomes, error }: Command): Promise<object> {
  const work = (letter: string): Promise<void> => {
    return letter === "f" ? Promise.reject(new Error(error)) : Promise.resolve();
  };
  const breaker = new CircuitBreaker(work, { client, name: name.identifier, scope: name.scope });
  let rejected = 0;
  breaker.on("reject", () => rejected++).fallback(() => undefined);
  for (const letter of outcomes) await breaker.fire(letter);
  return { admitted: outcomes.length - rejected, rejected };
}

async function begin(command: Command): Promise<object> {
  try {
    calls.set(command.call, await circuit(command).acquire());
    return { admitted: true };
  } catch (error) {
    if (!(error instanceof RejectedError)) throw error;
    return { admitted: false, reason: error.reason ?? null, retry_after_ms: error.retryAfter ?? null };
  }
}

function end({ call: key, outcome, reason = "", class: errorClass, retry_after_ms }: Command): void {
  const call = calls.get(key);
  if (!call) throw new Error(`there is no call ${key}`);
  calls.delete(key);
  if (outcome === "success") call.succeed();
  else if (outcome === "failure") call.fail(reason, { errorClass, retryAfter: retry_after_ms });
  else call.ignore();
}

async function run(command: Command): Promise<object> {
  switch (command.op) {
    case "features":
      return { features: ["http", "standalone", "never_fails", "ages_outcomes"] };
    case "create":
      create(command);
      return {};
    case "register":
      await register(command);
      return {};
    case "calls":
      return makeCalls(command);
    case "begin":
      return begin(command);
    case "end":
      end(command);
      return {};
    case "flush":
      return (await client.flush()) ? {} : { error: "not all outcomes are acknowledged" };
    case "status": {
      const { state, failureCount } = await circuit(command).status();
      return { state, failure_count: failureCount };
    }
    case "subscribe":
      await client.subscribe((event) => events.push(event.type), { circuits: [circuit(command)] });
      return {};
    case "events":
      return { events };
    case "close":
      await client.close(command.timeout_ms);
      return {};
    default:
      throw new Error(`there is no command ${command.op}`);
  }
}

async function main(): Promise<void> {
  for await (const line of createInterface({ input: process.stdin })) {
    const answer = await run(JSON.parse(line) as Command).catch((error: unknown) => {
      if (error instanceof BramaError) return { error: error.message };
      throw error;
    });
    console.log(JSON.stringify(answer));
  }
}

void main();
