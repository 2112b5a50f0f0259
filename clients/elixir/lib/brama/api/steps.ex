defmodule Brama.API.Steps do
  @moduledoc false
  # Reads an enumerable one step at a time. The reader's code runs between the steps, so its time
  # and its errors cannot be mistaken for those of the stream.

  alias Brama.API.Deadline

  @typedoc "A continuation of `Enumerable`, whose accumulator has the items of one step."
  @type step :: ({:cont | :halt, []} -> term())

  @typedoc "`:end` is also for a reader that stops early."
  @type event :: :begin | {:item, term()} | :end | {:raised, atom(), term(), list()}

  @spec first(Enumerable.t()) :: step()
  def first(source),
    do: &Enumerable.reduce(source, &1, fn item, items -> {:suspend, [item | items]} end)

  @doc "A stream with the items and the errors of these steps. It tells `notify` of each event."
  @spec stream(step(), (event() -> term())) :: Enumerable.t()
  def stream(step, notify) do
    begin = fn -> tap(step, fn _ -> notify.(:begin) end) end
    Stream.resource(begin, &next(&1, notify), &stop(&1, notify))
  end

  defp next(:done, _notify), do: {:halt, :done}
  defp next({kind, cause, stacktrace}, _notify), do: :erlang.raise(kind, cause, stacktrace)

  defp next(step, notify) do
    case Deadline.capture(fn -> step.({:cont, []}) end) do
      {:ok, {:suspended, items, step}} ->
        {announce(items, notify), step}

      # `Stream.take/2` ends together with its last item.
      {:ok, {_done_or_halted, items}} ->
        tap({announce(items, notify), :done}, fn _ -> notify.(:end) end)

      # The source has cleaned up. The next round raises, so that `stop/2` does not halt it again.
      {kind, cause, stacktrace} = error ->
        notify.({:raised, kind, cause, stacktrace})
        {[], error}
    end
  end

  defp announce(items, notify),
    do: for(item <- Enum.reverse(items), do: tap(item, &notify.({:item, &1})))

  defp stop(step, notify) when is_function(step) do
    notify.(:end)
    step.({:halt, []})
  end

  defp stop(_ended, _notify), do: :ok
end
