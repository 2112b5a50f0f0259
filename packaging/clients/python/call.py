"""Prints the result of a guarded call, for scripts/package-clients."""

import brama

payments = brama.Client(service="trial").circuit("payments")
print(payments.call(lambda: "charged"))
