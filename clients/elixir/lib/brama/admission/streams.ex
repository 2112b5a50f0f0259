defmodule Brama.Admission.Streams do
  @moduledoc false
  # Decides what the items and the end of a streamed call count as. See "Streamed calls" in
  # docs/internals/protocol.md.
  #
  # A stream is a call of `Brama.Admission.Running` that has a `first_item_at`. It is `counted` once
  # an item has been recorded as its success.

  alias Brama.{Outcome, Permit}
  alias Brama.Admission.{Gate, Load, Probes, Recorder, State, Unanswered}
  alias Brama.Base.Clock

  # The least and the most milliseconds for which a probe must flow.
  @min_flow 3_000
  @max_flow 30_000

  @doc """
  Takes an item of a call, and says whether its later items matter. `down?` is true if the call
  was admitted while the circuit blocked its fleet's calls.
  """
  @spec item(State.t(), reference(), boolean() | nil) :: {boolean(), State.t()}
  def item(%{running: %{calls: calls}} = circuit, key, down?) when is_map_key(calls, key) do
    %{permit: permit} = call = calls[key]
    probe? = permit.expires != nil
    circuit = if call.first_item_at, do: circuit, else: answer(circuit, key)

    cond do
      # A slow call is counted already, and one that has seen a pause must not change the state.
      call.counted or call.slow or Permit.paused?(permit) ->
        {false, circuit}

      !call.first_item_at and not probe? and by_first_item?(circuit) ->
        {false, count(circuit, key)}

      not probe? and !down? ->
        {false, circuit}

      flowed?(circuit, call) ->
        {false, count(put_in(circuit.running.longest_break, nil), key)}

      true ->
        {true, circuit}
    end
  end

  def item(circuit, _key, _down?), do: {false, circuit}

  # The first item is the dependency's answer, so it ends the latency and frees the slot.
  defp answer(circuit, key) do
    {call, success} = {circuit.running.calls[key], %Outcome{kind: :successes}}
    Load.finish(call.permit, success)
    Gate.note_success(circuit.gate)
    if call.timer, do: Process.cancel_timer(call.timer)
    call = %{call | first_item_at: Clock.now(), timer: nil, permit: %{call.permit | slot: nil}}
    circuit = put_in(circuit.running.calls[key], call)
    update_in(circuit.reports.unanswered, &Unanswered.note(&1, success))
  end

  defp by_first_item?(%{running: %{longest_break: ms}}) when ms != nil, do: false
  defp by_first_item?(%{local: :standalone} = circuit), do: circuit.breaker.rules[:rate] == nil
  defp by_first_item?(circuit), do: circuit.view.report["first_items"] == true

  defp flowed?(circuit, %{first_item_at: at}) do
    needed = min(max(@min_flow, 2 * (circuit.running.longest_break || 0)), @max_flow)
    at != nil and Clock.passed?(at + needed)
  end

  # After this success, a probe goes on as an ordinary stream.
  defp count(circuit, key) do
    %{permit: permit} = call = circuit.running.calls[key]
    outcome = %Outcome{kind: :successes, first_item: true, permit_id: permit.id}
    call = %{call | counted: true, permit: %{permit | id: nil, expires: nil}}
    circuit = put_in(circuit.running.calls[key], call)
    circuit = update_in(circuit.running.probes, &List.delete(&1, key))
    {_events, circuit} = Recorder.finish(circuit, outcome, permit.epoch, permit.started)
    if permit.expires, do: Probes.finish(circuit, permit, :successes), else: circuit
  end

  @doc "Turns the outcome of a call into that of a stream, if the call has had an item."
  @spec ending(State.t(), map(), Outcome.t()) :: Outcome.t()
  def ending(circuit, %{counted: true}, %{kind: :successes} = outcome),
    do: if(by_first_item?(circuit), do: %{outcome | kind: :completed}, else: outcome)

  def ending(_circuit, %{first_item_at: at} = call, %{kind: :failures} = outcome)
      when at != nil do
    facts = if outcome.facts != outcome.class_facts, do: outcome.facts
    took = Clock.now() - Permit.admitted_at(call.permit)
    %{outcome | broken_after: took, duration_ms: nil, facts: facts}
  end

  def ending(_circuit, _call, outcome), do: outcome

  @doc "Updates `longest_break` by a recorded outcome of the given epoch."
  @spec note(State.t(), Outcome.t(), tuple()) :: State.t()
  def note(%{running: %{longest_break: longest}} = circuit, outcome, epoch) do
    cond do
      Outcome.broken?(outcome) ->
        put_in(circuit.running.longest_break, max(longest || 0, outcome.broken_after))

      longest && outcome.kind == :successes && epoch == State.epoch(circuit) ->
        put_in(circuit.running.longest_break, nil)

      true ->
        circuit
    end
  end
end
