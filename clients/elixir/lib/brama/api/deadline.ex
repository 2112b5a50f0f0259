defmodule Brama.API.Deadline do
  @moduledoc false
  # Runs a function with the option `:timeout`. Only another process can be stopped at any point, so
  # the function runs in a task. It shares the caller's process dictionary as far as a copy can.

  # The entries that describe one process.
  @private [:"$ancestors", :"$callers", :"$initial_call", :brama_held] ++
             [Brama.Admission.Callers, Brama.Admission.Gate]

  @doc "Exceptions, throws and exits of `fun` reach the caller unchanged."
  @spec run((-> term()), pos_integer() | nil) :: {:ok, term()} | :timeout
  def run(fun, nil), do: {:ok, fun.()}

  def run(fun, timeout) do
    entries = dictionary()
    task = Task.async(fn -> in_task(fun, entries) end)
    reply = Task.yield(task, timeout) || stop(task)
    forget(task.pid)

    case reply do
      {:ok, {ending, changed, deleted}} ->
        for {key, value} <- changed, do: Process.put(key, value)
        Enum.each(deleted, &Process.delete/1)
        with {kind, cause, stacktrace} <- ending, do: :erlang.raise(kind, cause, stacktrace)

      {:exit, reason} ->
        exit(reason)

      nil ->
        :timeout
    end
  end

  defp in_task(fun, entries) do
    for {key, value} <- entries, do: Process.put(key, value)
    ending = capture(fun)
    now = dictionary()
    changed = for {key, value} <- now, Map.fetch(entries, key) !== {:ok, value}, do: {key, value}
    {ending, Enum.reject(changed, &bound?(elem(&1, 1))), Map.keys(entries) -- Map.keys(now)}
  end

  @doc "The result of `fun`, or the arguments for `:erlang.raise/3`."
  @spec capture((-> term())) :: {:ok, term()} | {atom(), term(), Exception.stacktrace()}
  def capture(fun) do
    {:ok, fun.()}
  catch
    kind, cause -> {kind, cause, __STACKTRACE__}
  end

  # A function that is killed cannot tidy up its entries, so they are lost. But with its old seed,
  # the caller would repeat the random choices of this call, such as that of a host that hangs.
  defp stop(task) do
    with {:dictionary, entries} <- Process.info(task.pid, :dictionary),
         {key, seed} <- List.keyfind(entries, :rand_seed, 0),
         do: Process.put(key, seed)

    Task.shutdown(task, :brutal_kill)
  end

  @doc "The entries of the process dictionary that a task can share."
  @spec dictionary() :: map()
  def dictionary, do: Map.drop(:maps.from_list(Process.get()), @private)

  # A connection or a table of the task ends with it.
  defp bound?([first | rest]), do: bound?(first) or bound?(rest)
  defp bound?(term) when is_tuple(term), do: bound?(Tuple.to_list(term))
  defp bound?(term) when is_map(term), do: bound?(Map.values(term))
  defp bound?(term), do: is_pid(term) or is_port(term) or is_reference(term)

  # A caller that traps exits gets no message of the task.
  defp forget(pid) do
    Process.unlink(pid)

    receive do
      {:EXIT, ^pid, _} -> :ok
    after
      0 -> :ok
    end
  end
end
