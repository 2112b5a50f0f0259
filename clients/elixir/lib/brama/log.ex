defmodule Brama.Log do
  @moduledoc false
  # Warnings that can repeat. An equal text is logged once a minute.

  require Logger

  @slots 1_024

  @spec create_table() :: :ets.table()
  def create_table, do: :ets.new(__MODULE__, [:named_table, :public])

  @doc "For texts of which there are few."
  @spec warning_once(String.t()) :: :ok
  def warning_once(text),
    do: if(:ets.insert_new(__MODULE__, {text}), do: Logger.warning("Brama: " <> text), else: :ok)

  @spec warning(String.t()) :: :ok
  def warning(text) do
    slot = :erlang.phash2(text, @slots)
    entry = {slot, text, div(System.os_time(:second), 60)}
    if :ets.lookup(__MODULE__, slot) != [entry], do: Logger.warning("Brama: " <> text)
    :ets.insert(__MODULE__, entry)
    :ok
  end
end
