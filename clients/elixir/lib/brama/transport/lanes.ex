defmodule Brama.Transport.Lanes do
  @moduledoc false
  # Limits the requests that run at a time, and so the connections. Commands and permits have a
  # queue each, so that many readers delay no probe.
  use GenServer

  alias Brama.Base.Clock

  # The registered name is public, so it does not follow the module's name.
  @name Brama.Cluster.Turns

  @type lane :: :commands | :permits

  @limits %{commands: 4, permits: 8}

  @spec start_link(term()) :: GenServer.on_start()
  def start_link(_), do: GenServer.start_link(__MODULE__, nil, name: @name)

  @doc "Runs `fun` in the caller when the lane has room, unless that is after `until`."
  @spec run(lane(), integer(), (-> result)) :: result | :too_late when result: term()
  def run(lane, until, fun) do
    id = System.unique_integer([:monotonic])

    try do
      if take(lane, id, until), do: fun.(), else: :too_late
    after
      GenServer.cast(@name, {:done, id})
    end
  end

  defp take(lane, id, until) do
    GenServer.call(@name, {:take, lane, id}, Clock.left(until))
  catch
    :exit, _ -> false
  end

  # `users` has the lane and the monitor of each request that waits or runs.
  @impl true
  def init(nil) do
    lanes =
      Map.new(@limits, fn {lane, free} -> {lane, %{free: free, waiting: :gb_trees.empty()}} end)

    {:ok, %{lanes: lanes, users: %{}}}
  end

  @impl true
  def handle_call({:take, lane, id}, {pid, _} = from, state) do
    state = put_in(state.users[id], {lane, :erlang.monitor(:process, pid, tag: {:done, id})})

    {:noreply,
     update_in(state.lanes[lane], &serve(%{&1 | waiting: :gb_trees.insert(id, from, &1.waiting)}))}
  end

  @impl true
  def handle_cast({:done, id}, state) do
    case pop_in(state.users[id]) do
      {nil, state} ->
        {:noreply, state}

      {{lane, monitor}, state} ->
        Process.demonitor(monitor)
        {:noreply, update_in(state.lanes[lane], &leave(&1, id))}
    end
  end

  @impl true
  def handle_info({{:done, id}, _, :process, _, _}, state), do: handle_cast({:done, id}, state)

  defp leave(lane, id) do
    case :gb_trees.take_any(id, lane.waiting) do
      {_, waiting} -> %{lane | waiting: waiting}
      :error -> serve(%{lane | free: lane.free + 1})
    end
  end

  defp serve(lane) do
    if lane.free == 0 or :gb_trees.is_empty(lane.waiting) do
      lane
    else
      {_, from, waiting} = :gb_trees.take_smallest(lane.waiting)
      GenServer.reply(from, true)
      %{free: lane.free - 1, waiting: waiting}
    end
  end
end
