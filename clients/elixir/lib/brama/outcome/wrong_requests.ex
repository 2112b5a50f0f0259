defmodule Brama.Outcome.WrongRequests do
  @moduledoc false
  # Knows wrong requests, for reasons, holds and the offline breaker. Otherwise the cluster decides
  # what a failure means. The lists copy tests/conformance/wrong-requests.json. Exqlite has no
  # numbers, so those of SQLite are missing.

  alias Brama.Outcome.Facts

  # The codes with which providers refuse the key of a service, without case and underscores.
  @revoked_keys ~w(accessdeniedexception apikeyexpired apikeyinvalid authenticationerror) ++
                  ~w(expiredtoken expiredtokenexception invalidapikey invalidclient) ++
                  ~w(invalidsignatureexception invalidtoken keyinvalid unrecognizedclientexception)

  # A SQLSTATE of two characters stands for its class.
  @states ~w(02000 P0002 23 40002 44000 22 40001 40P01)
  @other_states ~w(22000 2200H)

  @mysql [1329, 1022, 1048, 1062, 1169, 1216, 1217, 1364, 1369, 1451, 1452, 1557, 1586, 1761] ++
           [1762, 1859, 3819, 4025, 1139, 1263, 1264, 1265, 1267, 1292, 1365, 1366, 1367, 1406] ++
           [1411, 1416, 1441, 1690, 3140, 1213, 3572]
  @mongodb [121, 11000, 11001, 12582, 2, 14, 28, 40, 52, 53, 66, 241, 10334, 16755, 51091, 112]
  @sql_server [515, 547, 2601, 2627, 220, 232, 241, 242, 245, 248, 2628, 8114, 8115, 8134] ++
                [8152, 8169, 1205, 3960]

  # These wrong requests have no code, and their texts or fields can have a value.
  @quoting [Ecto.Changeset, Ecto.InvalidChangesetError, Ecto.CastError, Ecto.ChangeError] ++
             [Ecto.Query.CastError, Ecto.NoResultsError, Ecto.StaleEntryError] ++
             [DBConnection.EncodeError, Ash.Error.Query.NotFound]
  @codes ~w(SQLITE_CONSTRAINT SQLITE_MISMATCH PGRST116)
  @quoting_names Enum.map(@quoting, &inspect/1)
  @rpc_codes ~w(ABORTED ALREADY_EXISTS FAILED_PRECONDITION INVALID_ARGUMENT NOT_FOUND OUT_OF_RANGE)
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
  def numbers(:mysql), do: @mysql
  def numbers(:mongodb), do: @mongodb
  def numbers(:sql_server), do: @sql_server
  def numbers(nil), do: []
end
