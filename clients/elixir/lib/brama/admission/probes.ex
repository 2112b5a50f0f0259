defmodule Brama.Admission.Probes do
  @moduledoc false
  # Tracks the probes that run in this VM, and recognizes the calls inside them.
  #
  # A half-open circuit admits one call as a *probe* of its dependency, and rejects the others. But
  # a probe can make further guarded calls of the same circuit. For example, a guarded function uses
  # a guarded HTTP client. If that inner call were rejected, each probe would fail, and the circuit
  # would never close. So a call inside a probe passes.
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
  #   - lineage: a calling process, the process that has started it as a `Task`, and so on.
  #   - `Brama.Permit`: the struct that records the admission of a call. It is the `permit` in this
  #     code.
  #   - sibling: a call that begins before a probe of its circuit has run for 100 ms, as in a group
  #     of parallel calls.
  #
  # See "Probes" in docs/internals/protocol.md.

  alias Brama.Permit
  alias Brama.Admission.State
  alias Brama.Admission.Siblings.Cancellations
  alias Brama.Base.Clock

  @doc """
  Whether a caller with this lineage is inside a probe. A probe that never ends stops covering calls
  once both its `probe_timeout` has passed and its epoch is over.

  A sibling that has waited too long for the probe can be admitted beside it. A call inside such a
  sibling counts as inside the probe too, because its rejection could cancel the probe.

  A `GenServer` that a probe calls does not have the probe in its lineage, so its call is rejected.
  Once such a rejection has ended a probe, all calls count as inside the next probes of that epoch.
  """
  @spec inside?(State.t(), [pid()]) :: boolean()
  def inside?(%{running: running, gate: %{epoch: epoch}} = circuit, lineage) do
    Enum.any?(all(circuit), fn %{permit: permit} = probe ->
      calls = [probe | Map.values(Map.take(running.calls, probe.passed))]
      inside? = Enum.any?(calls, &(&1.request.via == :call and hd(&1.request.lineage) in lineage))
      {current?, in_time?} = {permit.epoch == epoch, not Clock.passed?(permit.expires)}

      (inside? and (current? or in_time?)) or
        (running.nests_in == epoch and current? and in_time?)
    end)
  end

  @doc "The running probes, as calls of `Brama.Admission.Running`."
  @spec all(State.t()) :: [map()]
  def all(%{running: running}), do: Enum.map(running.probes, &running.calls[&1])

  @doc """
  Whether a probe runs that has come through `Brama.call/3`. Only such a probe can have calls inside
  it. Callers must then ask the circuit's process, because the gate cannot recognize those calls.
  """
  @spec guarded?(State.t()) :: boolean()
  def guarded?(circuit), do: Enum.any?(all(circuit), &(&1.request.via == :call))

  @doc """
  Ends a probe whose outcome is recorded. If the cluster has refused a permit meanwhile, the client
  has paused its requests. That pause ends now, because the cluster can allow another probe.

  Some programs cancel a group of calls when one is rejected, so a rejected sibling cancels the
  probe. If the `ending` of this probe shows that, later siblings wait for their probe instead of
  being rejected.
  """
  @spec finish(State.t(), Permit.t(), Cancellations.ending()) :: State.t()
  def finish(
        %{admission: admission, breaker: breaker} = circuit,
        %{expires: expires} = probe,
        ending
      ) do
    others = circuit.running.probes

    {wait?, cancellations} =
      Cancellations.finish(admission.cancellations, probe.monitor, ending, others, Clock.now())

    admission = %{
      admission
      | pause: nil,
        asking: with({id, _epoch} <- admission.asking, do: {id, nil}),
        cancellations: cancellations,
        ended: if(admission.siblings != %{}, do: circuit.reports.recorded)
    }

    breaker = with %{probe_until: ^expires} <- breaker, do: %{breaker | probe_until: nil}
    circuit = %{circuit | admission: admission, breaker: breaker}

    cond do
      not wait? -> circuit
      breaker -> put_in(circuit.breaker.siblings_wait, breaker.state != :closed)
      true -> put_in(circuit.admission.siblings_wait_in, probe.epoch)
    end
  end
end
