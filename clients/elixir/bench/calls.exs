# Measures the processor time of guarded calls: `mix run bench/calls.exs`.
# This file also runs in a project with Brama 1.1.0 from Hex.
defmodule Bench do
  use Brama.Decorator

  # The VM counts processor time in milliseconds, so a round lasts for many of them.
  @round_ms 60
  @rounds 5

  @decorate circuit_breaker(identifier: "bench")
  def guarded(result), do: result

  def measure(label, call) do
    times = for _ <- 1..@rounds, do: round(call, processor_ms(), 0)
    IO.puts("#{label}: #{Float.round(Enum.at(Enum.sort(times), div(@rounds, 2)), 2)} µs")
  end

  defp round(call, began, calls) do
    case processor_ms() - began do
      ms when ms >= @round_ms ->
        1_000 * ms / calls

      _ ->
        Enum.each(1..100, call)
        round(call, began, calls + 100)
    end
  end

  defp processor_ms, do: elem(:erlang.statistics(:runtime), 0)
end

{:ok, _} = Brama.register("bench", max_attempts: 1_000_000)
Bench.measure("decorated, success", fn n -> {:ok, _} = Bench.guarded({:ok, n}) end)

Bench.measure("available? and success", fn _ ->
  :ok = Brama.available?("bench") && Brama.success("bench")
end)

response = %{
  status: 503,
  headers: Map.new(1..15, &{"x-header-#{&1}", ["value #{&1}"]}),
  body: %{"errors" => for(n <- 1..10, do: %{"code" => n, "url" => "https://bank/help?code=#{n}"})}
}

for {label, reason} <- [
      {"failure", :down},
      {"failure, text of 10 KB",
       String.duplicate("GET https://me:pw@bank/pay?id=1 failed; ", 250)},
      {"failure, exception", %File.Error{reason: :enoent, action: "read", path: "/etc/bank"}},
      {"failure, HTTP response", response}
    ] do
  Bench.measure("decorated, #{label}", fn _ -> {:error, _} = Bench.guarded({:error, reason}) end)
end

{:ok, %{state: :closed}} = Brama.status("bench")
:ok = Brama.open_circuit!("bench")
Bench.measure("decorated, rejected", fn n -> {:error, _} = Bench.guarded({:ok, n}) end)
:ok = Brama.unregister("bench")
