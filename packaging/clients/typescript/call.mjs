// Prints the result of a guarded call, for scripts/package-clients.

import { CircuitBreaker } from "brama-client";

const payments = new CircuitBreaker(async () => "charged", { name: "payments" });
console.log(await payments.fire());
