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
  #   - circuit: the state of the process that each circuit has in this VM, a
  #     `Brama.Admission.State`.
  #   - gate: the row in ETS from which callers read a circuit's decision, without a message to the
  #     circuit's process.
  #   - epoch: `{cluster id, generation of the view, generation of the offline breaker}`. It changes
  #     with each change of the circuit's state, and tells current calls from late ones.
  #   - lineage: a calling process, and the processes for which it is a task.
  #   - sibling: a call that begins together with a probe of its circuit, before that probe is
  #     100 ms old.
  #
  # See "Probes" in docs/internals/protocol.md.

  alias Brama.Permit
  alias Brama.Admission.State
  alias Brama.Admission.Siblings.Cancellations
  alias Brama.Base.Clock

  @doc """
  Whether a caller with this lineage is inside a probe. A probe counts until its time has expired
  and its epoch has ended. So do the siblings that were admitted beside it, because a rejection
  inside them would cancel it.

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
  Whether a probe of `Brama.call/3` runs. Callers must then ask the circuit's process, because the
  gate cannot tell which of them are inside it.
  """
  @spec guarded?(State.t()) :: boolean()
  def guarded?(circuit), do: Enum.any?(all(circuit), &(&1.request.via == :call))

  @doc """
  Ends a probe whose outcome is recorded. The cluster can now permit another probe, so the pause
  after an earlier refusal ends. If the way in which the probe has ended shows that rejected
  siblings cancel probes, siblings wait from now on.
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
