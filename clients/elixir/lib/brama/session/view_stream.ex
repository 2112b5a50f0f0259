defmodule Brama.Session.ViewStream do
  @moduledoc false
  # Watches a fixed set of circuits, on one node after the other. Tells its owner whether it has a
  # quorum. With `stream: false`, a `Sync` each second stands for the messages of a stream.

  alias Brama.Base.{Clock, Name, Settings, Stalls}
  alias Brama.Session.{Circuit, Cluster, NodeSearch, Reporter, Requester}
  alias Brama.Transport.{HTTP, Nodes, Requests}

  @without_quorum 500
  @poll_interval 1_000

  @spec start_link([{Name.t(), pid()}], non_neg_integer()) :: pid()
  def start_link(circuits, node) do
    circuits = Map.new(circuits, fn {name, pid} -> {Name.to_wire(name), pid} end)

    state = %{
      owner: self(),
      circuits: circuits,
      node: node,
      live: false,
      failures: 0,
      spread: 0,
      first: true,
      pause: nil,
      until: nil
    }

    {:ok, pid} = Task.start_link(__MODULE__, :run, [state])
    pid
  end

  @spec run(map()) :: no_return()
  def run(state) do
    state = %{state | first: true, pause: Stalls.last_pause()}
    {error, state} = if Settings.get().stream, do: watch(state), else: poll(state)
    state = set_live(state, false)
    # After a pause of this VM, nothing speaks against the node.
    run(if state.pause == Stalls.last_pause(), do: leave(state, error), else: state)
  end

  defp watch(state) do
    {node, request, state} = prepare(state)
    HTTP.stream(node, "/v1/client/watch", request, state, &receive_message(&1, &2, :watch))
  end

  defp poll(state) do
    {node, request, state} = prepare(state)

    with {:ok, message} <- HTTP.request(node, "POST", "/v1/client/sync", request, state.until),
         %{until: until} = state when until != nil <-
           receive_message(message, %{state | first: true}, :poll) do
      Process.sleep(@poll_interval)
      poll(state)
    else
      {:error, error} -> {error, state}
      state -> {%Brama.Error{reason: "UNREACHABLE", message: "#{node.host} has no quorum"}, state}
    end
  end

  defp prepare(state) do
    Cluster.put(tried_node: state.node)
    wanted = for {name, pid} <- state.circuits, do: Circuit.call(pid, :wanted, %{name: name})
    node = Nodes.at(state.node, Clock.deadline(Requests.attempt_timeout()))

    {node, Requester.envelope(%{circuits: wanted}),
     %{state | until: Clock.deadline(Requests.attempt_timeout())}}
  end

  defp leave(state, error) do
    delay = round(state.spread * (0.5 + 1.5 * :rand.uniform()))
    if Nodes.get(:stream_node) == state.node, do: Nodes.put(stream_node: nil)
    if Nodes.get(:extra_wait) > 0, do: Cluster.put(reconnect_at: Clock.deadline(delay))
    Process.sleep(delay)
    Requests.back_off(error, state.failures + 1)
    %{state | node: state.node + 1, failures: state.failures + 1, spread: 0}
  end

  # What has waited in the socket during a pause is out of date.
  defp receive_message(message, state, source) do
    if state.pause == Stalls.last_pause(),
      do: %{handle(message, state, source) | first: false},
      else: %{state | until: nil}
  end

  defp handle(%{"has_quorum" => true, "pace" => pace} = message, state, source) do
    %{"report_ms" => report, "heartbeat_ms" => heartbeat, "spread_ms" => spread} = pace
    Requests.set_spread(spread)
    Cluster.deliver(message, state.circuits, source)
    faster? = report < Cluster.get(:report_ms)
    Cluster.put(report_ms: report, keep_ms: Map.get(pace, "keep_ms", 0))
    if faster?, do: Reporter.reschedule(Cluster.report_interval())

    if spread > 0 and rem(state.node, Nodes.count()) != 0,
      do: send(state.owner, :displaced)

    # A stream that ends after its first views still counts as a failed attempt.
    failures = if state.live, do: 0, else: state.failures

    state = %{
      state
      | failures: failures,
        spread: spread,
        until: Clock.deadline(2 * heartbeat + spread)
    }

    if message["more"], do: state, else: set_live(state, true)
  end

  defp handle(message, state, _source) do
    until = min(state.until, Clock.deadline(@without_quorum + Nodes.get(:extra_wait)))
    # The node does not send these views again.
    lost? = state.first or message["views"] not in [nil, []]
    NodeSearch.no_quorum(state.node)
    set_live(%{state | until: if(not lost?, do: until)}, false)
  end

  defp set_live(%{live: live} = state, live), do: state

  defp set_live(state, live) do
    if live, do: Nodes.put(node: state.node, stream_node: state.node)
    send(state.owner, {:stream, self(), live})
    %{state | live: live}
  end
end
