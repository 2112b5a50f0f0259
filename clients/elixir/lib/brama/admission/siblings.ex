defmodule Brama.Admission.Siblings do
  @moduledoc false
  # Says which calls are siblings of a probe, and whether they wait for it.
  #
  # A half-open circuit admits one call as a *probe* of its dependency, and rejects the others. A
  # call that begins together with the probe, before that is 100 ms old, is its *sibling*. Some
  # programs start several calls as a group, and cancel all of them at the first error. There, the
  # rejection of a sibling cancels the probe, so the circuit would never close. The cure is that
  # siblings wait for the probe's end, instead of being rejected.
  #
  # For example, a process starts 3 tasks that call the same circuit. The first becomes the probe,
  # and succeeds after 80 ms. The other two wait until the cluster has answered its report, and then
  # pass the closed circuit.
  #
  # Waiting delays calls, so siblings wait only after `Brama.Admission.Siblings.Cancellations` has
  # seen rejections cancel probes. `Brama.Admission.Decide` queues and answers them.
  #
  # Terms:
  #   - circuit: the state of the process that each circuit has in this VM, a
  #     `Brama.Admission.State`.
  #   - gate: the row in ETS from which callers read a circuit's decision, without a message to the
  #     circuit's process.
  #   - epoch: `{cluster id, generation of the view, generation of the offline breaker}`. It changes
  #     with each change of the circuit's state, and tells current calls from late ones.
  #   - Permit: the struct that each admitted call has. Only that of a probe can also have a permit
  #     of the cluster, in `id`.
  #   - lineage: a calling process, and the processes for which it is a task.
  #
  # See "Probes" in docs/internals/protocol.md.

  alias Brama.Permit
  alias Brama.Admission.{Decide, Probes, State}
  alias Brama.Admission.Siblings.Cancellations

  # A sibling has asked at most so many milliseconds after the admission of its probe.
  @sibling_window 100
  # The milliseconds for which a sibling without a `timeout` waits.
  @overdue_wait 120_000

  @doc """
  Notes that the caller was rejected at the time `at`, which can cancel the probes whose sibling it
  is. `at` is `nil` if a fallback answers the rejection.
  """
  @spec note_rejection(State.t(), Decide.caller(), integer() | nil) :: State.t()
  def note_rejection(circuit, caller, at) do
    # A call that has waited for a probe is close to its own limit, so its end shows nothing.
    probes =
      for probe <- probes_beside(circuit, caller),
          not (probe.permit.sibling or caller.permit.sibling),
          do: probe.permit.monitor

    update_in(circuit.admission.cancellations, &Cancellations.reject(&1, probes, at))
  end

  @doc """
  The probes whose sibling the caller is. Those of its own process are left out, because it would
  wait for itself.
  """
  @spec probes_beside(State.t(), Decide.caller()) :: [map()]
  def probes_beside(circuit, caller) do
    for %{permit: probe, request: %{lineage: [pid | _]}} = call <- Probes.all(circuit),
        caller.permit.asked_at < Permit.admitted_at(probe) + @sibling_window,
        probe.epoch == circuit.gate.epoch and pid != hd(caller.lineage),
        do: call
  end

  @doc """
  When a sibling stops waiting for this probe, and is rejected. The sibling's timeout counts from
  the probe's admission, plus 100 ms. So a probe with the same timeout reaches it first, and counts
  as a failure before a rejection can cancel it.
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

  @doc "Whether siblings are waiting, and the circuit can decide about them now."
  @spec due?(State.t()) :: boolean()
  def due?(%{admission: %{siblings: siblings, ended: ended}} = circuit) do
    siblings != %{} and
      (not wait?(circuit) or circuit.gate.admit in [:all, :none] or
         (ended != nil and (circuit.breaker != nil or circuit.reports.answered >= ended)))
  end
end
