defmodule Brama.Outcome.WrongRequests do
  @moduledoc false
  # A copy of tests/conformance/wrong-requests.json. It decides only reasons: the cluster decides
  # what a failure means. Exqlite has no numbers, so those of SQLite are missing.

  # A SQLSTATE of two characters stands for its class.
  @states ~w(02000 P0002 23 40002 44000 22 40001 40P01)
  @other_states ~w(22000 2200H)

  @mysql [1329, 1022, 1048, 1062, 1169, 1216, 1217, 1364, 1369, 1451, 1452, 1557, 1586, 1761] ++
           [1762, 1859, 3819, 4025, 1139, 1263, 1264, 1265, 1267, 1292, 1365, 1366, 1367, 1406] ++
           [1411, 1416, 1441, 1690, 3140, 1213, 3572]
  @mongodb [121, 11000, 11001, 12582, 2, 14, 28, 40, 52, 53, 66, 241, 10334, 16755, 51091, 112]
  @sql_server [515, 547, 2601, 2627, 220, 232, 241, 242, 245, 248, 2628, 8114, 8115, 8134] ++
                [8152, 8169, 1205, 3960]

  @type database :: :mysql | :mongodb | :sql_server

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
