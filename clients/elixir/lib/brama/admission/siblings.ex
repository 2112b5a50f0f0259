defmodule Brama.Admission.Siblings do
  @moduledoc false
  # Which calls are siblings of a probe, and whether they wait for it: "Probes" in
  # docs/internals/protocol.md. `Brama.Admission.Decide` queues and answers them.

  alias Brama.Permit
  alias Brama.Admission.{Decide, Probes, State}
  alias Brama.Admission.Siblings.Cancellations

  # A sibling has asked at most so many milliseconds after the admission of its probe.
  @sibling_window 100
  # The milliseconds for which a sibling without a `timeout` waits.
  @overdue_wait 120_000

  @doc "Notes a rejection that can cancel probes. `at` is `nil` if a fallback answers it."
  @spec note_rejection(State.t(), Decide.caller(), integer() | nil) :: State.t()
  def note_rejection(circuit, caller, at) do
    # A call that has waited for a probe is close to its own limit, so its end shows nothing.
    probes =
      for probe <- probes_beside(circuit, caller),
          not (probe.permit.sibling or caller.permit.sibling),
          do: probe.permit.monitor

    update_in(circuit.admission.cancellations, &Cancellations.reject(&1, probes, at))
  end

  @doc "The probes whose sibling the caller is. A caller that holds a probe would wait for itself."
  @spec probes_beside(State.t(), Decide.caller()) :: [map()]
  def probes_beside(circuit, caller) do
    for %{permit: probe, request: %{lineage: [pid | _]}} = call <- Probes.all(circuit),
        caller.permit.asked_at < Permit.admitted_at(probe) + @sibling_window,
        probe.epoch == circuit.gate.epoch and pid != hd(caller.lineage),
        do: call
  end

  @doc """
  When a sibling stops waiting for this probe. A timeout begins at the admission, and the probe must
  reach its own timeout before a rejection cancels it.
  """
  @spec gives_up_at(Permit.t(), Permit.t()) :: integer()
  def gives_up_at(permit, probe),
    do: Permit.admitted_at(probe) + @sibling_window + (permit.options[:timeout] || @overdue_wait)

  @doc "Whether siblings wait."
  @spec wait?(State.t()) :: boolean()
  def wait?(%{admission: %{cancellations: %{trial: true}}}), do: true

  def wait?(%{breaker: nil} = circuit),
    do: circuit.admission.siblings_wait_in == circuit.gate.epoch

  def wait?(circuit), do: circuit.breaker.siblings_wait

  @doc "Whether siblings are waiting, and the circuit can decide about them now."
  @spec due?(State.t()) :: boolean()
  def due?(%{admission: %{siblings: siblings, ended: ended}} = circuit) do
    siblings != %{} and
      (not wait?(circuit) or circuit.gate.admit in [:all, :none] or
         (ended != nil and (circuit.breaker != nil or circuit.reports.answered >= ended)))
  end
end
