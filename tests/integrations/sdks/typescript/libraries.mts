/** One guarded call with each library. A process loads only those that it uses. */

import { type Circuit, guardFetch } from "../src/index.js";
import { DATABASES } from "./databases.mjs";

/** A call has the field that its API needs. */
export interface Work {
  stream: boolean;
  statement: string;
  command: [string, ...string[]];
}

export type Caller = (circuit: Circuit, work: Work) => Promise<unknown>;

export interface Library {
  readonly api: string;
  readonly streams?: true;
  create(url: string, timeout: number): Promise<Caller>;
}

const KEY = "dummy";
const CHAT = { model: "model", max_tokens: 1, messages: [{ role: "user" as const, content: "Hello" }] };

export const LIBRARIES: Record<string, Library> = {
  ...DATABASES,
  stripe: {
    api: "stripe",
    async create(url, timeout) {
      const { default: Stripe } = await import("stripe");
      const { hostname: host, port } = new URL(url);
      const stripe = new Stripe(KEY, {
        host,
        port,
        protocol: "http",
        timeout,
        maxNetworkRetries: 0,
        telemetry: false,
      });
      return (circuit) => circuit.call(() => stripe.paymentIntents.create({ amount: 100, currency: "eur" }));
    },
  },
  "aws-sdk": {
    api: "dynamodb",
    async create(endpoint, requestTimeout) {
      const { DynamoDB } = await import("@aws-sdk/client-dynamodb");
      const database = new DynamoDB({
        endpoint,
        region: "us-east-1",
        credentials: { accessKeyId: KEY, secretAccessKey: KEY },
        // The mode `auto` would ask the metadata service.
        defaultsMode: "legacy",
        maxAttempts: 1,
        requestHandler: { requestTimeout, throwOnRequestTimeout: true },
      });
      return (circuit) =>
        circuit.call(() => database.getItem({ TableName: "shop", Key: { id: { S: "1" } } }));
    },
  },
  openai: {
    api: "openai",
    streams: true,
    async create(baseURL, timeout) {
      const { OpenAI } = await import("openai");
      const { completions } = new OpenAI({ baseURL, apiKey: KEY, timeout, maxRetries: 0 }).chat;
      const chunks = (): Promise<AsyncIterable<unknown>> => completions.create({ ...CHAT, stream: true });
      return async (circuit, { stream }) => {
        if (stream) for await (const _chunk of await circuit.call(chunks));
        else await circuit.call(() => completions.create(CHAT));
      };
    },
  },
  anthropic: {
    api: "anthropic",
    streams: true,
    async create(baseURL, timeout) {
      const { Anthropic } = await import("@anthropic-ai/sdk");
      const { messages } = new Anthropic({
        baseURL,
        apiKey: KEY,
        timeout,
        maxRetries: 0,
        openTelemetry: false,
      });
      return (circuit, { stream }) =>
        circuit.call<unknown>(() => (stream ? messages.stream(CHAT).finalMessage() : messages.create(CHAT)));
    },
  },
  octokit: {
    api: "github",
    async create(baseUrl, timeout) {
      const { request } = await import("@octokit/request");
      const github = request.defaults({ baseUrl, headers: { authorization: `token ${KEY}` } });
      return (circuit) =>
        circuit.call(() =>
          github("GET /repos/acme/shop", { request: { signal: AbortSignal.timeout(timeout) } }),
        );
    },
  },
  guardFetch: {
    api: "plain",
    async create(url, timeout) {
      return async (circuit) => {
        const response = await guardFetch(circuit)(url, { signal: AbortSignal.timeout(timeout) });
        await response.arrayBuffer();
        if (!response.ok) throw new Error(`HTTP status ${response.status}`);
      };
    },
  },
};
