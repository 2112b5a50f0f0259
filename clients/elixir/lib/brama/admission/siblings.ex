defmodule Brama.Admission.Siblings do
  @moduledoc false
  # Says which calls are siblings of a probe, and whether they wait for it.
  #
  # A half-open circuit admits one call as a *probe* of its dependency, and rejects the others.
  # Another call of the circuit is a *sibling* of the probe if it begins before the probe has run
  # for 100 ms. Some programs start several calls as a group, and cancel all of them at the first
  # error. In such a program, the rejection of a sibling cancels the probe, so the circuit would
  # never close. The cure is that siblings wait for the probe's end, instead of being rejected.
  #
  # For example, a process starts 3 tasks that call the same circuit. The first becomes the probe,
  # and succeeds after 80 ms. The other two wait until the client has reported that success and the
  # cluster has answered. The circuit is then closed, and admits them.
  #
  # Waiting delays calls, so siblings wait only after `Brama.Admission.Siblings.Cancellations` has
  # seen rejections cancel probes. `Brama.Admission.Decide` queues and answers them.
  #
  # Terms:
  #   - circuit: each circuit has one process in this VM. The argument `circuit` is the state of
  #     that process, a `Brama.Admission.State`.
  #   - gate: the row in ETS from which callers read a circuit's decision, without a message to the
  #     circuit's process.
  #   - epoch: `{cluster id, generation of the view, generation of the offline breaker}`. A
  #     generation is a number that changes with the state, in the cluster or in this VM's breaker.
  #     Each call remembers the epoch of its admission, so that its outcome cannot change a later
  #     state.
  #   - `Brama.Permit`: the struct that records the admission of any call. It is the `permit` in
  #     this code. Despite its name, it has a permission from the cluster only for a probe, in its
  #     field `id`.
  #   - lineage: a calling process, the process that has started it as a `Task`, and so on.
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
    # A call that has already waited for a probe is close to its own timeout, and may be given up
    # for that reason. So it is no evidence, whether it is now the probe or the rejected sibling.
    probes =
      for probe <- probes_beside(circuit, caller),
          not (probe.permit.sibling or caller.permit.sibling),
          do: probe.permit.monitor

    update_in(circuit.admission.cancellations, &Cancellations.reject(&1, probes, at))
  end

  @doc """
  The probes whose sibling the caller is. A probe in the caller's own process is left out, because
  that process would wait for itself.
  """
  @spec probes_beside(State.t(), Decide.caller()) :: [map()]
  def probes_beside(circuit, caller) do
    for %{permit: probe, request: %{lineage: [pid | _]}} = call <- Probes.all(circuit),
        caller.permit.asked_at < Permit.admitted_at(probe) + @sibling_window,
        probe.epoch == circuit.gate.epoch and pid != hd(caller.lineage),
        do: call
  end

  @doc """
  When a sibling stops waiting for this probe, and is rejected. That is the probe's admission, plus
  100 ms, plus the sibling's timeout. So a probe with the same timeout times out first. It then
  counts as a failure, before the sibling's rejection can cancel it.
  """
  @spec gives_up_at(Permit.t(), Permit.t()) :: integer()
  def gives_up_at(permit, probe),
    do: Permit.admitted_at(probe) + @sibling_window + (permit.options[:timeout] || @overdue_wait)

  @doc """
  Whether siblings wait for their probe now, instead of being rejected. They do if rejections have
  cancelled probes, and during a `trial`: an experiment after cancellations with no clear cause.
  """
  @spec wait?(State.t()) :: boolean()
  def wait?(%{admission: %{cancellations: %{trial: true}}}), do: true

  def wait?(%{breaker: nil} = circuit),
    do: circuit.admission.siblings_wait_in == circuit.gate.epoch

  def wait?(circuit), do: circuit.breaker.siblings_wait

  @doc """
  Whether siblings are waiting, and the circuit can decide about them now. That is so if it admits
  or rejects all calls, if siblings need not wait any more, or if the probe has ended. If the
  cluster has allowed the probe, it must also have answered the probe's report.
  """
  @spec due?(State.t()) :: boolean()
  def due?(%{admission: %{siblings: siblings, ended: ended}} = circuit) do
    siblings != %{} and
      (not wait?(circuit) or circuit.gate.admit in [:all, :none] or
         (ended != nil and (circuit.breaker != nil or circuit.reports.answered >= ended)))
  end
end
