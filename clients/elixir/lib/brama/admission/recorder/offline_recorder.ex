defmodule Brama.Admission.Recorder.OfflineRecorder do
  @moduledoc false
  # Feeds outcomes to the offline breaker, which decides while the cluster cannot, and to the shadow
  # breaker, which times its probes. See "Offline breaker" in docs/internals/protocol.md.

  alias Brama.Outcome
  alias Brama.Admission.{LastKnownMode, OfflineBreaker, ShadowBreaker, State}
  alias Brama.Base.Clock

  @spec feed_breaker(State.t(), Outcome.t(), term()) :: State.t()
  # The offline breaker counts the calls that it has admitted in its current state. A closed one
  # also counts the calls that began before it existed.
  def feed_breaker(%{breaker: %{} = breaker} = circuit, outcome, generation)
      when generation == breaker.generation or (generation == nil and breaker.state == :closed),
      do: State.put_breaker(circuit, record_locally(circuit, outcome))

  # The circuit has no view yet, and this call could not wait for one. Count it, so that an offline
  # breaker that takes over later begins with these failures.
  def feed_breaker(
        %{breaker: nil, view: %{admit: :missing}} = circuit,
        %{kind: kind, client_error?: false},
        nil
      )
      when kind in [:successes, :failures],
      do: update_in(circuit.status.failure_count, &if(kind == :failures, do: &1 + 1, else: 0))

  def feed_breaker(circuit, _outcome, _generation), do: circuit

  defp record_locally(
         %{breaker: %{state: :half_open, inherited: true}} = circuit,
         %{kind: :failures, client_error?: false} = outcome
       ),
       do:
         circuit.breaker
         |> OfflineBreaker.record(outcome)
         |> OfflineBreaker.open(shadow_period(circuit))

  defp record_locally(circuit, outcome), do: OfflineBreaker.record(circuit.breaker, outcome)

  @doc "The length of an open period that begins now, as the shadow breaker says."
  @spec shadow_period(State.t()) :: non_neg_integer() | :never
  def shadow_period(circuit),
    do: ShadowBreaker.period(circuit.reports.shadow_breaker, circuit.view.offline, Clock.now())

  @spec open_shadow(State.t()) :: State.t()
  def open_shadow(circuit),
    do:
      update_in(
        circuit.reports.shadow_breaker,
        &ShadowBreaker.open(&1, circuit.view.offline, Clock.now())
      )

  @doc "Counts a rejection for the shadow breaker, unless a mode, shedding or a ramp causes it."
  @spec count_rejection(State.t()) :: State.t()
  def count_rejection(circuit) do
    if circuit.gate.admit != :share and counts_rejection?(circuit),
      do: add_shadow(circuit, :rejected, 1),
      else: circuit
  end

  @spec counts_rejection?(State.t()) :: boolean()
  def counts_rejection?(%{view: view} = circuit),
    do: view.admit != :missing and view.mode == nil and LastKnownMode.in_effect(circuit) == nil

  @spec feed_shadow(State.t(), Outcome.t()) :: State.t()
  # Without a view, the shadow breaker has no rules.
  def feed_shadow(%{view: %{admit: :missing}} = circuit, _outcome), do: circuit

  def feed_shadow(circuit, %{kind: :successes}),
    do: put_in(circuit.reports.shadow_breaker, %ShadowBreaker{})

  def feed_shadow(circuit, %{kind: :failures, client_error?: false, count: count}),
    do: add_shadow(circuit, :failures, count)

  def feed_shadow(circuit, _outcome), do: circuit

  defp add_shadow(%{view: view} = circuit, kind, calls),
    do:
      update_in(
        circuit.reports.shadow_breaker,
        &ShadowBreaker.add(&1, kind, calls, view.offline, Clock.now())
      )
end
