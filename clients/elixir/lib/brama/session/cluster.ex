defmodule Brama.Session.Cluster do
  @moduledoc false
  # What the processes of the session know about the cluster. It also hands views to the circuits.

  alias Brama.Log
  alias Brama.Admission.State
  alias Brama.Base.{Clock, Name, Settings}
  alias Brama.Session.Circuit
  alias Brama.Transport.Nodes

  @spec create_table() :: true
  def create_table do
    :ets.new(__MODULE__, [:named_table, :public, read_concurrency: true])
    put(id: nil, offline: false, sessions: [], report_ms: 0, max_share: 1, keep_ms: 0)

    # After the loss of a busy node, reports that can wait do so until `reconnect_at`.
    # `in_flight` counts the outcomes of the batch that is on its way.
    put(reconnect_at: Clock.now(), in_flight: 0, dropped: 0)

    # `streaming` is `nil` without circuits. Callers wait for the feed's start until `feed_by`.
    put(streaming: nil, feed_live: false, feed_by: nil)

    # `tried_node` is the node of the last attempt to get a stream. The nodes in `without_quorum`
    # answer, but have no quorum.
    put(tried_node: 0, without_quorum: [])
  end

  @spec put(keyword()) :: true
  def put(facts), do: :ets.insert(__MODULE__, facts)

  @spec get(atom()) :: term()
  def get(fact), do: :ets.lookup_element(__MODULE__, fact, 2)

  @spec report_interval() :: pos_integer()
  def report_interval, do: max(Settings.get().report_interval, get(:report_ms))

  @doc "Counts outcomes that this VM has given up."
  @spec count_dropped(non_neg_integer()) :: integer()
  def count_dropped(count), do: :ets.update_counter(__MODULE__, :dropped, count)

  @doc "Counts and logs the batch in flight and so many further outcomes as dropped."
  @spec give_up(non_neg_integer(), String.t()) :: term()
  def give_up(further, why) do
    count = further + get(:in_flight)
    put(in_flight: 0)
    count_dropped(count)
    if count > 0, do: Log.warning("dropped #{count} outcomes: #{why}")
  end

  @spec health() :: %{
          connected: boolean(),
          dropped: non_neg_integer(),
          last_error: String.t() | nil
        }
  def health do
    live? = with nil <- get(:streaming), do: get(:feed_live)

    %{
      connected: live? and not get(:offline),
      dropped: get(:dropped),
      last_error: Nodes.get(:last_error)
    }
  end

  @spec set_offline(boolean()) :: :ok
  def set_offline(offline) do
    put(offline: offline)
    Circuit.broadcast({:offline, offline})
  end

  @doc "Hands the views of a `SyncResponse` to the circuits, which are given by their wire names."
  @spec deliver(map(), %{map() => pid()}, State.source()) :: :ok
  def deliver(
        %{"has_quorum" => true, "header" => %{"cluster_id" => id}} = reply,
        circuits,
        source
      ) do
    if id != get(:id), do: Circuit.broadcast({:cluster, id})
    put(id: id, max_share: reply["pace"]["max_share"] || 1)

    send_views(reply, circuits, &{:view, id, &1, source})
  end

  def deliver(reply, circuits, _source),
    do: send_views(reply, circuits, &{:view_without_quorum, reply["header"]["cluster_id"], &1})

  defp send_views(reply, circuits, message) do
    Enum.each(reply["views"] || [], fn view ->
      pid = circuits[view["name"] |> Name.from_wire() |> Name.to_wire()]
      if pid, do: send(pid, message.(view))
    end)
  end
end
