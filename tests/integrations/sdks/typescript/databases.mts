/** One guarded statement or command with each driver, on a connection of its own. */

import type { Library } from "./libraries.mjs";

export const DATABASES: Record<string, Library> = {
  pg: {
    api: "postgres",
    async create(connectionString) {
      const { Client } = await import("pg");
      return async (circuit, { statement }) => {
        // The call gets these errors too.
        const client = new Client({ connectionString, ssl: false }).on("error", () => undefined);
        try {
          await circuit.call(() => client.connect().then(() => client.query(statement)));
        } finally {
          await client.end();
        }
      };
    },
  },
  ioredis: {
    api: "redis",
    async create(url) {
      const { Redis } = await import("ioredis");
      return async (circuit, { command: [name, ...args] }) => {
        const redis = new Redis(url, {
          lazyConnect: true,
          enableReadyCheck: false,
          retryStrategy: () => null,
        });
        redis.on("error", () => undefined);
        try {
          await circuit.call(() => redis.call(name, ...args));
        } finally {
          redis.disconnect();
        }
      };
    },
  },
};
