defmodule Brama.Admission.Siblings do
  @moduledoc false
  # Recognizes the siblings of a probe, which are the calls that start together with it.
  #
  # A program that cancels a group of calls when one fails would cancel each probe as soon as a
  # sibling is rejected, and the circuit would never close. Once that is seen, siblings wait for
  # their probe. `Brama.Admission.Decide` queues and answers them. See "Siblings" in
  # docs/internals/protocol.md.

  alias Brama.Permit
  alias Brama.Admission.{Decide, Probes, State}
  alias Brama.Admission.Siblings.Cancellations

  # A sibling has asked at most so many milliseconds after the admission of its probe.
  @sibling_window 100
  # The milliseconds for which a sibling without a `timeout` waits.
  @overdue_wait 120_000

  @doc "Notes a rejection at the time `at`, which is `nil` if a fallback answers it."
  @spec note_rejection(State.t(), Decide.caller(), integer() | nil) :: State.t()
  def note_rejection(circuit, caller, at) do
    # A call that has already waited for a probe is close to its own timeout, and may be given up
    # for that reason. So it is no evidence, whether it is now the probe or the rejected sibling.
    probes =
      for probe <- probes_beside(circuit, caller),
          not (probe.permit.sibling or caller.permit.sibling),
          do: probe.permit.monitor

    update_in(circuit.admission.cancellations, &Cancellations.reject(&1, probes, at))
  end

  @doc "The probes whose sibling the caller is. A process must not wait for its own probe."
  @spec probes_beside(State.t(), Decide.caller()) :: [map()]
  def probes_beside(circuit, caller) do
    for %{permit: probe, request: %{lineage: [pid | _]}} = call <- Probes.all(circuit),
        caller.permit.asked_at < Permit.admitted_at(probe) + @sibling_window,
        probe.epoch == circuit.gate.epoch and pid != hd(caller.lineage),
        do: call
  end

  @doc """
  When a sibling stops waiting for this probe. A probe with the same timeout ends first, so it
  counts as a failure before the sibling's rejection can cancel it.
  """
  @spec gives_up_at(Permit.t(), Permit.t()) :: integer()
  def gives_up_at(permit, probe),
    do: Permit.admitted_at(probe) + @sibling_window + (permit.options[:timeout] || @overdue_wait)

  @doc "Whether siblings wait for their probe now, instead of being rejected."
  @spec wait?(State.t()) :: boolean()
  def wait?(%{admission: %{cancellations: %{trial: true}}}), do: true

  def wait?(%{breaker: nil} = circuit),
    do: circuit.admission.siblings_wait_in == circuit.gate.epoch

  def wait?(circuit), do: circuit.breaker.siblings_wait

  @doc "Whether waiting siblings can be decided. A probe with a permit needs its report's answer."
  @spec due?(State.t()) :: boolean()
  def due?(%{admission: %{siblings: siblings, ended: ended}} = circuit) do
    siblings != %{} and
      (not wait?(circuit) or circuit.gate.admit in [:all, :none] or
         (ended != nil and (circuit.breaker != nil or circuit.reports.answered >= ended)))
  end
end
