defmodule :telemetry do
  @moduledoc false
  # The package is only on Hex, and the checks do not use Hex. Like it, this runs the handlers of an
  # event in the process that executes it.

  @spec attach_many(term(), [[atom()]], function(), term()) :: :ok
  def attach_many(id, events, handler, config),
    do: :persistent_term.put(__MODULE__, Map.put(handlers(), id, {events, handler, config}))

  @spec detach(term()) :: :ok
  def detach(id), do: :persistent_term.put(__MODULE__, Map.delete(handlers(), id))

  @spec execute([atom()], map(), map()) :: :ok
  def execute(event, measurements, metadata) do
    for {_, {events, handler, config}} <- handlers(),
        event in events,
        do: handler.(event, measurements, metadata, config)

    :ok
  end

  defp handlers, do: :persistent_term.get(__MODULE__, %{})
end
