defmodule Brama.Cluster.ViewStream do
  @moduledoc false
  # Watches a fixed set of circuits, on one node after the other. Tells its owner whether it has a
  # quorum.

  alias Brama.{Circuit, Clock, Cluster, Name}
  alias Brama.Cluster.{HTTP, Reporter}

  @without_quorum 500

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
      until: nil
    }

    {:ok, pid} = Task.start_link(__MODULE__, :run, [state])
    pid
  end

  @spec run(map()) :: no_return()
  def run(state) do
    wanted = for {name, pid} <- state.circuits, do: Circuit.call(pid, :wanted, %{name: name})
    request = Cluster.envelope(%{circuits: wanted})
    state = %{state | until: Clock.deadline(Cluster.attempt_timeout())}

    {error, state} =
      HTTP.stream(Cluster.endpoint(state.node), "/v1/client/watch", request, state, &handle/2)

    state = set_live(state, false)
    delay = round(state.spread * (0.5 + 1.5 * :rand.uniform()))
    if Cluster.get(:stream_node) == state.node, do: Cluster.put(stream_node: nil)
    if Cluster.get(:patience) > 0, do: Cluster.put(reconnect_at: Clock.deadline(delay))
    Process.sleep(delay)
    Cluster.back_off(error, state.failures + 1)
    run(%{state | node: state.node + 1, failures: state.failures + 1, spread: 0})
  end

  defp handle(%{"has_quorum" => true, "pace" => pace} = message, state) do
    %{"report_ms" => report, "heartbeat_ms" => heartbeat, "spread_ms" => spread} = pace
    Cluster.set_spread(spread)
    Cluster.deliver(message, state.circuits, :watch)
    faster? = report < Cluster.get(:report_ms)
    Cluster.put(report_ms: report)
    if faster?, do: Reporter.reschedule()

    if spread > 0 and Cluster.endpoint(state.node) != Cluster.endpoint(0),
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

  defp handle(_message, state) do
    until = Clock.deadline(@without_quorum + Cluster.get(:patience))
    set_live(%{state | until: min(state.until, until)}, false)
  end

  defp set_live(%{live: live} = state, live), do: state

  defp set_live(state, live) do
    if live, do: Cluster.put(node: state.node, stream_node: state.node)
    send(state.owner, {:stream, self(), live})
    %{state | live: live}
  end
end
