/** The settings of a client, and how they are read and checked. */

import { readFileSync } from "node:fs";
import { basename, resolve } from "node:path";

import { checkNumber, ConfigError, messageOf, refuseUnknown } from "./errors.js";
import {
  checkFailureOptions,
  checkFunctions,
  type CircuitName,
  FAILURE_OPTIONS,
  type FailureOptions,
  type Outcome,
  type Telemetry,
} from "./hooks.js";
import { Log, type Logger } from "./log.js";

/** A client's options, which precede the environment variables. Times are in milliseconds. */
export interface ClientOptions extends FailureOptions {
  /** `host:port` or `https://host:port` of all nodes, in a list or a text. `BRAMA_ENDPOINTS`. */
  endpoints?: string | readonly string[] | undefined;
  /** Work without a cluster. `BRAMA_STANDALONE=1`. */
  standalone?: boolean | undefined;
  /** `false`: keep no stream, and ask for the states when calls need them. `BRAMA_STREAM=0`. */
  stream?: boolean | undefined;
  /** The name of this client for the nodes. `BRAMA_SERVICE`, or the name of the program. */
  service?: string | undefined;
  /** The PEM file with the CA of the cluster. It turns TLS on. `BRAMA_CA`. */
  ca?: string | undefined;
  /** The PEM file with a client certificate. `BRAMA_CERT`. */
  cert?: string | undefined;
  /** The PEM file with the key of `cert`. `BRAMA_KEY`. */
  key?: string | undefined;
  /** A token with the role `report`. `BRAMA_TOKEN`. */
  token?: string | undefined;
  /** A file with the token, which can be replaced at any time. `BRAMA_TOKEN_FILE`. */
  tokenFile?: string | undefined;
  /** The limit for requests, `flush` and `close`. `BRAMA_TIMEOUT`, or 5,000. */
  timeout?: number | undefined;
  /**
   * The longest wait of a guarded call for the cluster. A deadline of the call shortens it.
   * Default: 1,000, but 300 for the first state of a circuit if the client has a stream and
   * `onUnreachable` is not `"reject"`.
   */
  acquireTimeout?: number | undefined;
  /** How long outcomes wait that cannot change a decision. Default: 1,000. */
  reportInterval?: number | undefined;
  /** The time without a cluster after which `onUnreachable` decides. Default: 3,000. */
  unreachableAfter?: number | undefined;
  /** Use a breaker of this process (the default), allow all calls, or reject all calls. */
  onUnreachable?: "local" | "allow" | "reject" | undefined;
  /** Gets the log. Default: standard error, with debug messages if `NODE_DEBUG` has `brama`. */
  logger?: Logger | undefined;
  /**
   * What the fleet reads about an error. The default `"type"` has its type with its status or code,
   * and `"text"` has its cleaned message. `BRAMA_REASONS`.
   */
  reasons?: "text" | "type" | undefined;
  /** `false`: no warning if a call returns a stream whose end is unseen. `BRAMA_WARN_UNSEEN=0`. */
  warnUnseen?: boolean | undefined;
  /**
   * Runs in the caller of each guarded call, after its outcome is recorded. `duration` is in
   * milliseconds, without a wait for the cluster. Its errors are logged.
   */
  onCall?: ((circuit: CircuitName, outcome: Outcome, duration: number) => unknown) | undefined;
  /** Runs in the background when the cluster begins or ends to decide. Its errors are logged. */
  onConnectivity?: ((online: boolean) => unknown) | undefined;
}

/** @internal */
export interface Endpoint {
  readonly host: string;
  readonly port: number;
  readonly tls: boolean;
  readonly label: string;
}

const OPTIONS = [
  ...["endpoints", "standalone", "stream", "service", "ca", "cert", "key", "token", "tokenFile", "timeout"],
  ...["acquireTimeout", "reportInterval", "unreachableAfter", "onUnreachable", "logger"],
  ...["reasons", "warnUnseen", "onCall", "onConnectivity", ...FAILURE_OPTIONS],
];
/**
 * A caller can have a deadline that the client does not see. If the cluster hangs at the start,
 * a wait of a second would use up most such deadlines.
 */
const FIRST_VIEW_TIMEOUT = 300;
/** @internal Above so many names, a client forgets idle ones. */
export const MAX_NAMES = 10_000;
const ENDPOINT = /^(?:(https?):\/\/)?(?:\[([\da-f:.]+)\]|([\w.-]+))(?::(\d+))?\/?$/i;
const DURATION = /(\d+(?:\.\d+)?) *(?:(ms|msec|millis)|(s|secs?|seconds?)|m|mins?|minutes?)(?![a-z])/g;

/** @internal The constructor throws a `ConfigError` for an invalid option or variable. */
export class Settings {
  /** A standalone client has no endpoints. */
  readonly endpoints: readonly Endpoint[];
  readonly stream: boolean;
  readonly service: string;
  /** The program has stated its service, so its policies follow its deployments by default. */
  readonly hasService: boolean;
  readonly timeout: number;
  readonly acquireTimeout: number;
  readonly firstViewTimeout: number;
  readonly reportInterval: number;
  readonly unreachableAfter: number;
  readonly onUnreachable: "local" | "allow" | "reject";
  readonly reasons: "text" | "type";
  readonly warnUnseen: boolean;
  readonly failures: FailureOptions;
  readonly onCall: ClientOptions["onCall"];
  readonly onConnectivity: ClientOptions["onConnectivity"];
  telemetry: Telemetry | undefined;
  readonly log: Log;
  /** The absolute paths of the credentials. */
  readonly files: Record<"ca" | "cert" | "key" | "token", string | undefined>;
  // The token is a private field, so that it is not printed with the client.
  readonly #token: string | undefined;

  constructor(options: ClientOptions, needsEndpoints: boolean) {
    if (typeof options !== "object") throw new ConfigError("a client takes options, such as { endpoints }");
    refuseUnknown(options, OPTIONS, "a client");
    this.#token = options.token ?? variable("TOKEN");
    this.files = {
      ca: absolute(options.ca ?? variable("CA")),
      cert: absolute(options.cert ?? variable("CERT")),
      key: absolute(options.key ?? variable("KEY")),
      token: absolute(options.tokenFile ?? (options.token ? undefined : variable("TOKEN_FILE"))),
    };
    const standalone = options.standalone ?? ["1", "true"].includes(variable("STANDALONE") ?? "");
    const list = standalone ? "" : [options.endpoints ?? variable("ENDPOINTS")].flat().join(",");
    const texts = new Set(list.split(",").map((text) => text.trim()));
    this.endpoints = [...texts].filter(Boolean).map((text) => parseEndpoint(text, !!this.files.ca));
    if (this.endpoints.length === 0 && !standalone && needsEndpoints) {
      throw new ConfigError(
        "no endpoints: pass them or set BRAMA_ENDPOINTS. To work without a cluster, " +
          "pass { standalone: true } or set BRAMA_STANDALONE=1",
      );
    }
    this.stream = options.stream ?? !isOff("STREAM");
    this.warnUnseen = options.warnUnseen ?? !isOff("WARN_UNSEEN");
    const service = options.service ?? variable("SERVICE");
    this.hasService = !!service;
    this.service = service ?? basename(process.argv[1] ?? "node");
    this.timeout = checkNumber("timeout", options.timeout ?? defaultTimeout(), 1, 60_000);
    this.acquireTimeout = checkNumber("acquireTimeout", options.acquireTimeout ?? 1000, 1, 60_000);
    this.reportInterval = checkNumber("reportInterval", options.reportInterval ?? 1000, 1, 60_000);
    this.unreachableAfter = checkNumber("unreachableAfter", options.unreachableAfter ?? 3000, 1, 3_600_000);
    this.onUnreachable = options.onUnreachable ?? "local";
    if (!["local", "allow", "reject"].includes(this.onUnreachable)) {
      throw new ConfigError("onUnreachable must be local, allow or reject");
    }
    const waitsBriefly = this.stream && this.onUnreachable !== "reject";
    this.firstViewTimeout =
      options.acquireTimeout ?? (waitsBriefly ? FIRST_VIEW_TIMEOUT : this.acquireTimeout);
    const reasons = options.reasons ?? variable("REASONS") ?? "type";
    if (reasons !== "text" && reasons !== "type")
      throw new ConfigError("reasons (BRAMA_REASONS) must be text or type");
    this.reasons = reasons;
    this.failures = checkFailureOptions(options);
    this.onCall = options.onCall;
    this.onConnectivity = options.onConnectivity;
    checkFunctions({ onCall: this.onCall, onConnectivity: this.onConnectivity });
    this.log = new Log(options.logger);
  }

  readToken(): string {
    const token = (this.files.token ? readCredential(this.files.token) : (this.#token ?? "")).trim();
    if (/[^ -~]/.test(token)) {
      throw new ConfigError("the token must be one line, as `brama token create` prints it");
    }
    return token;
  }
}

function variable(name: string): string | undefined {
  const value = process.env[`BRAMA_${name}`];
  return value === "" ? undefined : value;
}

function isOff(name: string): boolean {
  return ["0", "false"].includes(variable(name) ?? "");
}

function absolute(file: string | undefined): string | undefined {
  return file ? resolve(file) : undefined;
}

/** @internal Throws a `ConfigError` if the file cannot be read. */
export function readCredential(file: string): string {
  try {
    return readFileSync(file, "utf8");
  } catch (cause) {
    throw new ConfigError(`cannot read a file of the credentials: ${messageOf(cause)}`, { cause });
  }
}

function parseEndpoint(text: string, hasCa: boolean): Endpoint {
  const [, scheme, ipv6, name, digits] = ENDPOINT.exec(text.toLowerCase()) ?? [];
  const host = ipv6 ?? name;
  const port = Number(digits ?? (scheme && (scheme === "https" ? 443 : 80)));
  if (!host || !(port >= 1 && port <= 65_535)) {
    throw new ConfigError(`the endpoint ${JSON.stringify(text)} must be host:port or https://host:port`);
  }
  return { host, port, tls: hasCa || scheme === "https", label: `${ipv6 ? `[${host}]` : host}:${port}` };
}

function defaultTimeout(): number {
  const text = variable("TIMEOUT") ?? "5s";
  if (text.replace(DURATION, "").trim()) {
    throw new ConfigError("BRAMA_TIMEOUT must be a time such as 5s or 500ms");
  }
  let total = 0;
  for (const [, amount, ms, seconds] of text.matchAll(DURATION)) {
    total += Number(amount) * (ms ? 1 : seconds ? 1000 : 60_000);
  }
  return total;
}
