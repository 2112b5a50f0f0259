# Measures the processor time of circuits without calls: `mix run bench/idle.exs`, with a cluster.
{circuits, ms} = {5_000, 10_000}

1..circuits
|> Task.async_stream(&Brama.call("idle #{&1}", fn -> :ok end), max_concurrency: 500)
|> Stream.run()

# New circuits get their stream after 2 ms for each circuit.
Process.sleep(2 * circuits + 2_000)
:ok = Brama.flush(60_000)
{began, _} = :erlang.statistics(:runtime)
Process.sleep(ms)
{ended, _} = :erlang.statistics(:runtime)
IO.puts("#{circuits} idle circuits: #{(ended - began) / ms} cores")
