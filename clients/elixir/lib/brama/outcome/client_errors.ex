defmodule Brama.Outcome.ClientErrors do
  @moduledoc false
  # Recognizes client errors, such as a 404 or a duplicate key, without asking the cluster. Holds
  # and the offline breaker must not count them, and a reason must not repeat their texts, which can
  # quote stored values. Exqlite has no error numbers, so the table of SQLite is not used.

  alias Brama.Outcome.ClientErrorTables, as: Tables
  alias Brama.Outcome.Facts

  @revoked_keys Tables.revoked_keys()
  @rpc_codes Tables.grpc_codes()
  @states Tables.sqlstates()
  @other_states Tables.other_sqlstates()

  # These client errors have no code, and their texts or fields can have a value.
  @quoting [Ecto.Changeset, Ecto.InvalidChangesetError, Ecto.CastError, Ecto.ChangeError] ++
             [Ecto.Query.CastError, Ecto.NoResultsError, Ecto.StaleEntryError] ++
             [DBConnection.EncodeError, Ash.Error.Query.NotFound]
  @codes ~w(SQLITE_CONSTRAINT SQLITE_MISMATCH PGRST116)
  @quoting_names Enum.map(@quoting, &inspect/1)
  @databases %{
    "MyXQL.Error" => :mysql,
    "Mongo.Error" => :mongodb,
    "Mongo.WriteError" => :mongodb,
    "Tds.Error" => :sql_server
  }

  @type database :: :mysql | :mongodb | :sql_server

  @doc "Whether the dependency has answered, and has refused only this request."
  @spec facts?(Facts.t()) :: boolean()
  def facts?(%{members: members}), do: Enum.all?(members, &facts?/1)

  def facts?(facts)
      when map_size(facts) == 0 or is_map_key(facts, :timeout) or is_map_key(facts, :network) or
             is_map_key(facts, :fatal) or is_map_key(facts, :retry_after_ms),
      do: false

  def facts?(%{status: status} = facts) do
    codes = for code <- facts[:codes] || [], do: String.downcase(String.replace(code, "_", ""))

    status in 400..499 and status not in [408, 429] and
      not Enum.any?(codes, &(&1 in @revoked_keys))
  end

  def facts?(facts) do
    state?(facts[:sqlstate]) or
      Enum.any?(facts[:codes] || [], &(&1 in @rpc_codes or &1 in @codes)) or
      Enum.any?(
        facts[:types] || [],
        &(&1 in @quoting_names or facts[:number] in numbers(@databases[&1]))
      )
  end

  @spec quoting_types() :: [module()]
  def quoting_types, do: @quoting

  @spec codes() :: [String.t()]
  def codes, do: @codes

  @spec state?(String.t() | nil) :: boolean()
  def state?(<<class::binary-2, _::binary>> = state),
    do: state not in @other_states and (state in @states or class in @states)

  def state?(nil), do: false

  @spec numbers(database() | nil) :: [pos_integer()]
  def numbers(:mysql), do: Tables.mysql()
  def numbers(:mongodb), do: Tables.mongodb()
  def numbers(:sql_server), do: Tables.sql_server()
  def numbers(nil), do: []
end
