defmodule Brama.Session.Watcher do
  @moduledoc false
  # Keeps streams open for the circuits of this VM, and decides when the VM is offline.
  #
  # When the circuits change, new streams replace the old ones. These run until the new ones have
  # their first views, and further changes wait for that.
  use GenServer

  require Logger

  alias Brama.Log
  alias Brama.Admission.Gate
  alias Brama.Base.{Settings, Telemetry}
  alias Brama.Session.{Cluster, NodeSearch, ViewStream}
  alias Brama.Transport.Nodes

  # The registered name is public, so it does not follow the module's name.
  @name Brama.Cluster.Watcher

  # The same holds for the metadata of a log line.
  @log_source [mfa: {Brama.Cluster.Watcher, :online, 1}]

  @circuits_per_stream 1_000

  @spec start_link(term()) :: GenServer.on_start()
  def start_link(_), do: GenServer.start_link(__MODULE__, nil, name: @name)

  @doc "A circuit has started or stopped."
  @spec refresh() :: :ok
  def refresh, do: GenServer.cast(@name, :refresh)

  @doc "Opens the streams on this node, unless they work by now."
  @spec move(non_neg_integer()) :: :ok
  def move(node), do: GenServer.cast(@name, {:move, node})

  # `streams` says of each whether it has a quorum. `timers` has those that run, by their purpose.
  # `online` is what telemetry was told last.
  @impl true
  def init(nil),
    do: {:ok, review(%{streams: %{}, old: %{}, stale: true, timers: %{}, online: nil})}

  @impl true
  def handle_cast(:refresh, state), do: {:noreply, review(%{state | stale: true})}

  def handle_cast({:move, node}, state) do
    if Cluster.get(:streaming),
      do: {:noreply, state},
      else:
        {:noreply,
         state |> retire() |> stop_timer(:reopen) |> reopen(node) |> retire() |> review()}
  end

  @impl true
  def handle_info({:stream, pid, live?}, state) do
    state = %{
      state
      | streams: Map.replace(state.streams, pid, live?),
        old: Map.replace(state.old, pid, live?)
    }

    {:noreply, review(state)}
  end

  # A stream on another node than the first endpoint wants to return to it.
  def handle_info(:displaced, state),
    do: {:noreply, start_timer(state, :return, 5_000 + :rand.uniform(25_000))}

  def handle_info({:timeout, timer, purpose}, state) do
    if state.timers[purpose] == timer,
      do: {:noreply, state |> stop_timer(purpose) |> expire(purpose) |> review()},
      else: {:noreply, state}
  end

  defp expire(state, :pause), do: state
  defp expire(state, :reopen), do: reopen(state, Nodes.get(:node))
  defp expire(state, :return), do: reopen(state, 0)

  defp expire(state, :offline) do
    Log.warning("the cluster is unreachable, so this VM decides alone")
    Cluster.set_offline(true)
    tell(state, false)
  end

  defp reopen(%{old: old} = state, node) when old == %{} do
    chunks = Enum.chunk_every(Gate.circuits(), @circuits_per_stream)
    streams = Map.new(chunks, &{ViewStream.start_link(&1, node), false})
    # The more circuits a stream has to name, the longer further changes are gathered.
    state = start_timer(state, :pause, max(2 * Gate.size(), Cluster.get(:keep_ms)))
    %{state | streams: streams, old: state.streams, stale: false}
  end

  defp reopen(state, _node), do: state

  defp review(state) do
    working? = Enum.any?([state.streams, state.old], &(&1 != %{} and live?(&1)))
    Cluster.put(streaming: if(state.streams != %{}, do: working?))
    NodeSearch.review()

    cond do
      live?(state.streams) ->
        state |> retire() |> online()

      state.old != %{} and live?(state.old) ->
        stop_timer(state, :offline)

      Cluster.get(:offline) ->
        state

      true ->
        start_timer(state, :offline, Settings.get().unreachable_after + Nodes.get(:extra_wait))
    end
  end

  defp live?(streams), do: Enum.all?(Map.values(streams))

  defp retire(state) do
    for {pid, _} <- state.old do
      Process.unlink(pid)
      Process.exit(pid, :shutdown)
    end

    %{state | old: %{}}
  end

  defp online(state) do
    if Cluster.get(:offline) do
      Logger.info("Brama: the cluster is reachable again", @log_source)
      Cluster.set_offline(false)
    end

    state = if state.streams == %{}, do: state, else: tell(state, true)
    state = stop_timer(state, :offline)
    if state.stale && !state.timers[:pause], do: start_timer(state, :reopen, 5), else: state
  end

  defp tell(state, online) do
    if state.online != online, do: Telemetry.defer([Telemetry.connectivity(online)])
    %{state | online: online}
  end

  defp start_timer(state, purpose, delay),
    do: update_in(state.timers[purpose], &(&1 || :erlang.start_timer(delay, self(), purpose)))

  defp stop_timer(state, purpose), do: %{state | timers: Map.delete(state.timers, purpose)}
end
