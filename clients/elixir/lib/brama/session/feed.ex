defmodule Brama.Session.Feed do
  @moduledoc false
  # Follows the cluster's transitions, conditions and removals, and resumes after its cursor on any
  # node. Views cannot replace this: they skip states.
  use Task, restart: :permanent

  alias Brama.{Log, Status}
  alias Brama.Admission.{Events, Gate}
  alias Brama.Base.{Clock, Name, Settings}
  alias Brama.Session.Cluster
  alias Brama.Transport.{HTTP, Nodes, Requests}

  @types ~w(circuit_opened circuit_half_opened circuit_closed circuit_reset
            connection_unregistered connection_removed)a
  @subtypes ~w(condition_updated suspension_started suspension_ended wrong_requests_started
               wrong_requests_ended unanswered_started unanswered_ended)a
  @wanted [:state_change, :condition_change] ++ @subtypes ++ @types
  @by_name Map.new(@types ++ @subtypes, &{Atom.to_string(&1), &1})
  @first_message 2_000
  # Nodes send their progress every 3 seconds by default.
  @silence 7_000

  @spec start_link(term()) :: {:ok, pid()}
  def start_link(_) do
    Cluster.put(feed_by: Clock.deadline(Settings.get().acquire_timeout))

    state = %{from: [], node: 0, failures: 0, until: nil, wanted: @wanted}
    Task.start_link(__MODULE__, :run, [state])
  end

  @doc "Waits for the first cursor, but only in the first `acquire_timeout` of the application."
  @spec await_start() :: :ok
  def await_start do
    if Clock.left(Cluster.get(:feed_by)) in [nil, 0] or Nodes.get(:down) do
      :ok
    else
      Process.sleep(2)
      await_start()
    end
  end

  @spec run(map()) :: no_return()
  def run(state) do
    query = URI.encode_query(state.from ++ for(type <- state.wanted, do: {:events, type}))

    state = %{state | until: Clock.deadline(@first_message)}

    {error, state} =
      HTTP.stream(
        Nodes.at(state.node, state.until),
        "/v1/events?" <> query,
        nil,
        state,
        &handle/2
      )

    Cluster.put(feed_live: false)

    cond do
      error.reason in ["EVENTS_COMPACTED", "CURSOR_FOREIGN"] ->
        Log.warning("subscribers may have missed events: #{error.message}")
        run(%{state | from: [from: "oldest"]})

      # A node of 0.14.0 refuses the types that it does not know. Its upgrade ends the stream, and
      # the next attempt asks for all types again.
      error.status == 400 and state.wanted == @wanted ->
        run(%{state | wanted: @wanted -- [:unanswered_started, :unanswered_ended]})

      true ->
        Requests.back_off(error, state.failures + 1)
        run(%{state | node: state.node + 1, failures: state.failures + 1, wanted: @wanted})
    end
  end

  defp handle(%{"progress" => %{"has_quorum" => false}}, state), do: %{state | until: nil}

  defp handle(%{"cursor" => cursor} = message, state) do
    Cluster.put(feed_by: nil, feed_live: true)

    if message["event"]["name"], do: forward(message["event"])

    failures = if state.from == [from: "after:" <> cursor], do: state.failures, else: 0

    %{
      state
      | from: [from: "after:" <> cursor],
        failures: failures,
        until: Clock.deadline(@silence)
    }
  end

  defp handle(_message, state), do: state

  # A mode that changes what clients obey has the event of that transition.
  defp forward(event) do
    {scope, identifier} = name = Name.from_wire(event["name"])
    {previous, new} = {event["previous_state"], event["new_state"]}
    changed? = previous != nil and new not in [nil, previous]

    other =
      if changed?, do: Events.transition(Status.state(new)), else: :condition_change

    type = @by_name[event["subtype"]] || @by_name[event["type"]] || other
    previous = if type in [:condition_change | @subtypes], do: new || previous, else: previous
    event = Map.put(event, "previous_state", previous)

    if gate = Gate.lookup(name) do
      send(gate.pid, {:event, type, event})
    else
      status =
        Status.after_event(
          %{identifier: identifier, scope: scope, metadata: event["metadata"]},
          event
        )

      Events.announce_foreign(type, status, Status.state(previous))
    end
  end
end
