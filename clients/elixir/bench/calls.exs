# Measures guarded calls: `mix run bench/calls.exs`.
# The same file runs in a project with Brama 1.1.0 from Hex.
defmodule Bench do
  use Brama.Decorator

  # Rounds are short, so that other programs interrupt few of them.
  @calls 50
  @rounds 301

  @decorate circuit_breaker(identifier: "bench")
  def guarded(result), do: result

  def measure(label, call) do
    times = for _ <- 1..@rounds, do: elem(:timer.tc(fn -> Enum.each(1..@calls, call) end), 0)
    median = Enum.at(Enum.sort(times), div(@rounds, 2))
    IO.puts("#{label}: #{Float.round(median / @calls, 2)} µs")
  end
end

{:ok, _} = Brama.register("bench", max_attempts: 1_000_000)
Bench.measure("decorated, success", fn n -> {:ok, _} = Bench.guarded({:ok, n}) end)

Bench.measure("available? and success", fn _ ->
  :ok = Brama.available?("bench") && Brama.success("bench")
end)

Bench.measure("decorated, failure", fn _ -> {:error, :down} = Bench.guarded({:error, :down}) end)
:ok = Brama.open_circuit!("bench")
Bench.measure("decorated, rejected", fn n -> {:error, _} = Bench.guarded({:ok, n}) end)
:ok = Brama.unregister("bench")
