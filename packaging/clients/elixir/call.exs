# Prints the result of a guarded call, for scripts/package-clients.
{:ok, result} = Brama.call("payments", fn -> {:ok, "charged"} end)
IO.puts(result)
