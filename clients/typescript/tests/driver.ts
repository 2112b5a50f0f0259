/** The driver of this client. tests/conformance/README.md specifies its commands. */

import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";

import {
  BramaError,
  type Call,
  type Circuit,
  CircuitBreaker,
  Client,
  type ClientOptions,
  ClusterError,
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
  drop_limit_ms?: number;
  policy: Record<string, number | undefined> & { adaptive?: boolean };
  follow_deployment?: boolean;
  nested?: boolean;
  inside?: boolean;
  count: number;
  takes_ms?: number;
  outcomes: string;
  error?: string;
  call: string;
  outcome: "success" | "failure" | "ignored" | "cancelled" | "response";
  status?: number;
  reason?: string;
  class?: string;
  retry_after_ms?: number;
  timeout_ms?: number;
}

let client: Client;
const calls = new Map<string, Call>();
const declared = new Set<string>();
const events: string[] = [];
const hooks = { success: 0, failure: 0, ignored: 0, rejected: 0, connectivity: [] as boolean[] };

function circuit({ name, follow_deployment: followDeployment }: Command, policy?: Policy): Circuit {
  return client.circuit(name.identifier, { scope: name.scope, policy, followDeployment });
}

function create(command: Command): void {
  client = new Client({
    timeout: 30_000,
    standalone: command.standalone,
    reportInterval: command.report_interval_ms,
    acquireTimeout: command.acquire_timeout_ms,
    unreachableAfter: command.unreachable_after_ms,
    onUnreachable: command.on_unreachable,
    dropLimit: command.drop_limit_ms,
    // The scenarios look for the text of an error, unless they set the variable.
    reasons: process.env.BRAMA_REASONS ? undefined : "text",
    onCall: (_circuit, outcome) => hooks[outcome]++,
    onConnectivity: (online) => hooks.connectivity.push(online),
  });
}

async function register(command: Command): Promise<void> {
  const { max_attempts: maxAttempts, expiry_ms: expiry, adaptive, ...others } = command.policy;
  const handle = circuit(command, {
    maxAttempts,
    expiry,
    adaptive,
    failureRateThreshold: others.failure_rate_threshold,
    initialExpiry: others.initial_expiry_ms,
    maxExpiry: others.max_expiry_ms,
    halfOpenSuccesses: others.half_open_successes,
  });
  const key = JSON.stringify(command.name);
  // As in most programs, the first call registers a policy that no cluster refuses.
  if (declared.has(key) || Object.keys(others).length > 0) {
    await handle.register().catch((error: unknown) => {
      if (!(error instanceof ClusterError && error.temporary)) throw error;
    });
  }
  declared.add(key);
}

async function makeCalls(command: Command): Promise<object> {
  const { name, outcomes, error, nested, inside, timeout_ms, takes_ms } = command;
  const counts = { admitted: 0, rejected: 0, message: "" };
  const work = async (signal: AbortSignal | undefined, letter: string, isOuter: boolean): Promise<void> => {
    counts.admitted++;
    if (takes_ms) await sleep(takes_ms, undefined, { signal });
    if (isOuter) await breaker.fire(letter, false).catch(() => Promise.reject(new Error(error)));
    if (letter === "f") throw new Error(error);
  };
  const options = { client, name: name.identifier, scope: name.scope, timeout: timeout_ms ?? 1e9 };
  const breaker: CircuitBreaker<[string, boolean], void> = takes_ms
    ? CircuitBreaker.withSignal(work, options)
    : new CircuitBreaker(work.bind(undefined, undefined), options);
  breaker.on("reject", (rejection) => {
    counts.rejected++;
    counts.message = rejection.message;
  });
  const makeEach = async (): Promise<void> => {
    for (const letter of outcomes) await breaker.fire(letter, !!nested).catch(() => undefined);
  };
  if (inside)
    await breaker.circuit.call(makeEach).then(
      () => counts.admitted++,
      () => counts.rejected++,
    );
  else await makeEach();
  return counts;
}

async function fanOut(command: Command): Promise<object> {
  const [counts, group] = [{ admitted: 0, succeeded: 0 }, new AbortController()];
  const work = async (signal: AbortSignal): Promise<void> => {
    counts.admitted++;
    await sleep(command.takes_ms, undefined, { signal });
    counts.succeeded++;
  };
  const call = (): Promise<void> =>
    circuit(command)
      .callWithSignal(work, { timeout: command.timeout_ms, signal: group.signal })
      .catch(() => group.abort());
  await Promise.all(Array.from({ length: command.count }, call));
  return counts;
}

async function begin(command: Command): Promise<object> {
  try {
    calls.set(command.call, await circuit(command).acquire());
    return { admitted: true };
  } catch (error) {
    if (!(error instanceof RejectedError)) throw error;
    const { reason = null, retryAfter = null, sheddingCause = null } = error;
    return { admitted: false, reason, retry_after_ms: retryAfter, shedding_cause: sheddingCause };
  }
}

function kept(key: string): Call {
  const call = calls.get(key);
  if (!call) throw new Error(`there is no call ${key}`);
  return call;
}

function end({ call: key, outcome, reason = "", class: errorClass, retry_after_ms, status }: Command): void {
  const call = kept(key);
  calls.delete(key);
  if (outcome === "success") call.succeed();
  else if (outcome === "failure")
    call.fail(status ? { status } : reason, { errorClass, retryAfter: retry_after_ms });
  else if (outcome === "response") call.endWith(new Response(null, { status: status ?? 200 }));
  else if (outcome === "cancelled") call.cancel();
  else call.ignore();
}

async function run(command: Command): Promise<object> {
  switch (command.op) {
    case "features":
      return {
        features: [
          "http",
          "standalone",
          "never_fails",
          "ages_outcomes",
          "causes",
          "fan_out",
          "inside",
          "responses",
          "abandoned",
          "default_follow",
          "wrong_requests",
        ],
      };
    case "create":
      create(command);
      return {};
    case "register":
      await register(command);
      return {};
    case "calls":
      return makeCalls(command);
    case "fan_out":
      return fanOut(command);
    case "begin":
      return begin(command);
    case "item":
      kept(command.call).item();
      return {};
    case "end":
      end(command);
      return {};
    case "ready_in":
      return { ready_in_ms: circuit(command).readyIn() };
    case "wait_ready":
      return { ready: await circuit(command).waitReady({ timeout: command.timeout_ms }) };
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
    case "health": {
      const { connected, dropped, lastError } = client.health();
      return { connected, dropped, last_error: lastError ?? null };
    }
    case "hooks":
      return hooks;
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
