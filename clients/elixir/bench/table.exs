# Measures one row of `bench/calls/run`, which explains the arguments and the output.
defmodule Table do
  # The checks do not use Hex, so the peer can be missing.
  @compile {:no_warn_undefined, :fuse}
  @batch 1_000
  @hour 3_600_000
  @timeout 10_000

  def main([kind, count, seconds, rounds]) do
    # The log would go to the standard output.
    Logger.configure(level: :none)
    {:ok, _} = Application.ensure_all_started(:brama)
    peer? = match?({:ok, _}, Application.ensure_all_started(:fuse))
    {seconds, ""} = Float.parse(seconds)
    expected = if kind in ["adaptive", "timeout"], do: :success, else: String.to_atom(kind)
    result = if expected == :success, do: {:ok, 1}, else: {:error, :econnrefused}
    names = for number <- 1..String.to_integer(count), do: "c#{number}"
    ours = Enum.map(names, &ours(&1, kind, result))
    theirs = if peer?, do: Enum.map(names, &theirs(&1, kind, result)), else: []
    Enum.each(ours ++ theirs, & &1.())
    # New circuits get their stream.
    Process.sleep(3_000)

    for _ <- 1..String.to_integer(rounds) do
      own = nanoseconds(ours, expected, seconds, fn -> Brama.flush(60_000) end)
      IO.puts("#{own} #{if peer?, do: nanoseconds(theirs, expected, seconds, fn -> :ok end)}")
    end
  end

  defp ours(name, kind, result) do
    {:ok, _} = Brama.register(name, options(kind))

    fn ->
      case Brama.call(name, fn -> result end) do
        {:ok, _} -> :success
        ^result -> :failure
        {:error, %{state: _}} -> :rejection
      end
    end
  end

  defp options("success"), do: []
  defp options("adaptive"), do: [adaptive: true]
  defp options("timeout"), do: [adaptive: true, timeout: @timeout]
  defp options("failure"), do: [max_attempts: 1_000_000_000]
  defp options("rejection"), do: [max_attempts: 1, expiry: @hour]

  # With a period of 0, a fuse forgets each failure at once, and never blows.
  defp theirs(name, kind, result) do
    rule = if kind == "rejection", do: {:standard, 0, @hour}, else: {:standard, 5, 0}
    :ok = :fuse.install(name, {rule, {:reset, @hour}})
    verdict = if match?({:ok, _}, result), do: {:ok, :success}, else: {:melt, :failure}
    work = if kind == "timeout", do: fn -> in_task(fn -> verdict end) end, else: fn -> verdict end

    fn ->
      case :fuse.run(name, work, :async_dirty) do
        {:ok, outcome} -> outcome
        :blown -> :rejection
      end
    end
  end

  # Like Brama's timeout, this stops the function at its deadline.
  defp in_task(fun) do
    task = Task.async(fun)
    {:ok, result} = Task.yield(task, @timeout) || Task.shutdown(task, :brutal_kill)
    result
  end

  defp nanoseconds(calls, expected, seconds, finish) do
    batch = calls |> Stream.cycle() |> Enum.take(max(@batch, length(calls)))
    began = processor_ms()

    batches =
      Stream.repeatedly(fn -> Enum.each(batch, &(^expected = &1.())) end)
      |> Stream.with_index(1)
      |> Enum.find_value(fn {_, made} -> processor_ms() - began >= 1_000 * seconds && made end)

    :ok = finish.()
    1.0e6 * (processor_ms() - began) / (batches * length(batch))
  end

  defp processor_ms, do: elem(:erlang.statistics(:runtime), 0)
end

Table.main(System.argv())
