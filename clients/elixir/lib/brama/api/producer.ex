defmodule Brama.API.Producer do
  @moduledoc false
  # Runs a stream that has a time limit. Only another process can be stopped while it waits, and
  # many libraries send a body to the process that has made the request. So one task runs the
  # guarded function, and then fetches an item whenever the reader asks for one.

  alias Brama.API.{Deadline, Steps}
  alias Brama.Base.Clock
  alias Brama.Outcome.Lazy

  # The milliseconds for which the task keeps a stream that nobody reads, and for which a stream
  # can clean up after a reader that has stopped early.
  @unread_wait 60_000
  @cleanup_wait 5_000

  @doc "`first` limits the function and the first item together, and `next` each later item."
  @spec run((-> term()), pos_integer() | nil, pos_integer() | nil) :: {:ok, term()} | :timeout
  def run(fun, nil, _next), do: {:ok, fun.()}

  def run(fun, first, next) do
    {caller, entries, until} = {self(), Deadline.dictionary(), Clock.deadline(first)}

    {:ok, task} =
      Task.start(fn ->
        for {key, value} <- entries, do: Process.put(key, value)
        task = self()
        watcher = spawn(fn -> watch(task, caller, until + @unread_wait) end)
        serve(fn _command -> start(fun, watcher) end)
      end)

    case ask(task, :cont, first) do
      {:suspended, {result, watcher}} ->
        notify = &if(&1 == :begin, do: send(watcher, {:reader, self()}))
        {:ok, Lazy.replace(result, Steps.stream(step(task, Clock.left(until), next), notify))}

      done_or_timeout ->
        with {:done, result} <- done_or_timeout, do: {:ok, result}
    end
  end

  defp start(fun, watcher) do
    result = fun.()

    if Lazy.stream?(Lazy.part(result), true),
      do: {:suspended, {result, watcher}, Steps.first(Lazy.part(result))},
      else: {:done, result}
  end

  defp serve(step) do
    receive do
      {__MODULE__, reader, command} ->
        case Deadline.capture(fn -> step.({command, []}) end) do
          {:ok, {:suspended, items, step}} when command == :cont ->
            send(reader, {reader, {:ok, {:suspended, items}}})
            serve(step)

          last ->
            send(reader, {reader, last})
        end
    end
  end

  # Ends the task with its owner. A link could not move from the caller to another reader.
  defp watch(task, owner, until) do
    monitors = [Process.monitor(task), Process.monitor(owner)]

    receive do
      {:reader, reader} ->
        Enum.each(monitors, &Process.demonitor(&1, [:flush]))
        watch(task, reader, nil)

      {:DOWN, _, :process, _, _} ->
        Process.exit(task, :kill)
    after
      if(until, do: min(Clock.left(until), 4_294_967_295), else: :infinity) ->
        Process.exit(task, :kill)
    end
  end

  defp step(task, limit, next) do
    fn
      {:halt, _} ->
        Deadline.capture(fn -> ask(task, :halt, @cleanup_wait) end)

      {:cont, _} ->
        case ask(task, :cont, limit || :infinity) do
          {:suspended, items} -> {:suspended, items, step(task, next, next)}
          :timeout -> raise Brama.Error, reason: "TIMEOUT", message: "the stream has timed out"
          last -> last
        end
    end
  end

  defp ask(task, command, limit) do
    monitor = :erlang.monitor(:process, task, alias: :reply_demonitor)
    send(task, {__MODULE__, monitor, command})

    receive do
      {^monitor, {:ok, reply}} -> reply
      {^monitor, {kind, cause, stacktrace}} -> :erlang.raise(kind, cause, stacktrace)
      {:DOWN, ^monitor, _, _, :noproc} -> raise ended()
      {:DOWN, ^monitor, _, _, reason} -> exit(reason)
    after
      limit ->
        Process.exit(task, :kill)
        # Exactly one of these comes, so that none stays in the reader's mailbox.
        receive do
          {^monitor, _late} -> :timeout
          {:DOWN, ^monitor, _, _, _} -> :timeout
        end
    end
  end

  defp ended do
    message =
      "the task of this stream has ended. Read a stream with a timeout only once, and begin " <>
        "within a minute, while the process that has made the call is alive"

    %Brama.Error{reason: "STREAM_ENDED", message: message}
  end
end
