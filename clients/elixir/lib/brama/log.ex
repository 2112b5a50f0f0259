defmodule Brama.Log do
  @moduledoc false
  # The lines of the client in the log. An equal warning is logged once a minute.
  #
  # The module belongs to the layer `base`. Its name is public, because log metadata contain it.

  require Logger

  @slots 1_024

  @spec create_table() :: :ets.table()
  def create_table, do: :ets.new(__MODULE__, [:named_table, :public])

  @doc "Logs the text only once. The table keeps each text, so there must be few of them."
  @spec warning_once(String.t()) :: :ok
  def warning_once(text), do: if(first?(text), do: write(:warning, text), else: :ok)

  @doc "True once for each subject. There must be few of them."
  @spec first?(String.t() | tuple()) :: boolean()
  def first?(subject) do
    not :ets.member(__MODULE__, subject) and :ets.insert_new(__MODULE__, {subject})
  rescue
    # The application has stopped during the call.
    ArgumentError -> false
  end

  @doc "Logs one line. The text can have names that the program's users have chosen."
  @spec write(:info | :warning, String.t()) :: :ok
  def write(level, text), do: Logger.log(level, "Brama: " <> Brama.Base.Text.escaped(text))

  @spec warning(String.t()) :: :ok
  def warning(text) do
    slot = :erlang.phash2(text, @slots)
    entry = {slot, text, div(System.os_time(:second), 60)}
    if :ets.lookup(__MODULE__, slot) != [entry], do: write(:warning, text)
    :ets.insert(__MODULE__, entry)
    :ok
  end
end
