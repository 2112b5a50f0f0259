/** The values of the dimension `error`. The work throws an error, and returns anything else. */

type Effect = (name: string) => void;

/** The answer of a dependency, as an SDK has it. */
class ApiError extends Error {
  constructor(
    readonly status: number,
    readonly code?: string,
    readonly headers: Record<string, string> = {},
  ) {
    super(`the server answers ${String(status)}`);
  }
}

/** The program's answer to its own user. */
class OwnStatus extends Error {
  constructor(
    readonly status: number,
    cause: Error,
  ) {
    super("the request has failed", { cause });
  }
}

/** Like the errors of pg. */
class DatabaseError extends Error {
  constructor(
    readonly code: string,
    readonly severity: string,
  ) {
    super("the statement has failed");
  }
}

class ServiceError extends Error {}

function wrap(cause: Error, fields: object = {}): Error {
  return Object.assign(new ServiceError("failed", { cause }), fields);
}

function systemError(syscall: string, code: string): Error {
  return Object.assign(new Error(`${syscall} ${code}`), { syscall, code });
}

function refused(): Error {
  return new TypeError("fetch failed", { cause: systemError("connect", "ECONNREFUSED") });
}

function returnedResponse(effect: Effect): object {
  // A client warns of a type only once, so each call has its own.
  return new (class LazyResponse {
    get status(): number {
      effect("status");
      return 503;
    }

    get headers(): object {
      effect("headers");
      return {};
    }
  })();
}

export const SHAPES: Record<string, (effect: Effect) => object> = {
  plain: () => new ServiceError("failed"),
  "status-404": () => new ApiError(404),
  "status-429": () => new ApiError(429, undefined, { "retry-after": "30" }),
  "status-503": () => new ApiError(503),
  "status-with-code": () => new ApiError(402, "card_declined"),
  "wrapped-404": () => new OwnStatus(502, new ApiError(404)),
  "wrapped-503": () => new OwnStatus(404, new ApiError(503)),
  "wrapped-with-call-site": () => wrap(new ApiError(404), { callSite: new Error() }),
  "wrapped-with-failure": () => wrap(new ApiError(404), { rollbackError: refused() }),
  "group-of-404": () => new AggregateError([new ApiError(404), new ApiError(404)]),
  "group-with-failure": () => new AggregateError([new ApiError(404), refused()]),
  "sqlstate-constraint": () => new DatabaseError("23505", "ERROR"),
  "sqlstate-fatal": () => new DatabaseError("22023", "FATAL"),
  timeout: () => wrap(systemError("read", "ETIMEDOUT")),
  refused,
  "unknown-host": () => systemError("getaddrinfo", "ENOTFOUND"),
  "returned-response": returnedResponse,
};
