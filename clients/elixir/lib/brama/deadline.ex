defmodule Brama.Deadline do
  @moduledoc false
  # Runs a function with the option `:timeout`. Only another process can be stopped at any point, so
  # the function runs in a task.

  @doc "Exceptions, throws and exits of `fun` reach the caller unchanged."
  @spec run((-> term()), pos_integer() | nil) :: {:ok, term()} | :timeout
  def run(fun, nil), do: {:ok, fun.()}

  def run(fun, timeout) do
    metadata = Logger.metadata()
    task = Task.async(fn -> capture(fun, metadata) end)
    reply = Task.yield(task, timeout) || Task.shutdown(task, :brutal_kill)
    forget(task.pid)

    case reply do
      {:ok, {:returned, result}} -> {:ok, result}
      {:ok, {kind, cause, stacktrace}} -> :erlang.raise(kind, cause, stacktrace)
      {:exit, reason} -> exit(reason)
      nil -> :timeout
    end
  end

  defp capture(fun, metadata) do
    Logger.metadata(metadata)
    {:returned, fun.()}
  catch
    kind, cause -> {kind, cause, __STACKTRACE__}
  end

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
