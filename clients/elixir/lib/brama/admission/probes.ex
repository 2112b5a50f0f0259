defmodule Brama.Admission.Probes do
  @moduledoc false
  # Tracks the probes that run in this VM, and recognizes the calls inside them. See "Probes" in
  # docs/internals/protocol.md.

  alias Brama.Permit
  alias Brama.Admission.State
  alias Brama.Admission.Siblings.Cancellations
  alias Brama.Base.Clock

  @doc """
  Whether a caller is inside a probe, or inside an overdue sibling. A probe that never ends covers
  no calls once both its `probe_timeout` and its epoch are over.

  A `GenServer` that a probe calls does not have the probe in its lineage. Once the rejection of
  such a call has ended a probe, all calls count as inside the next probes of that epoch.
  """
  @spec inside?(State.t(), [pid()]) :: boolean()
  def inside?(%{running: running, gate: %{epoch: epoch}} = circuit, lineage) do
    Enum.any?(all(circuit), fn %{permit: permit} = probe ->
      calls = [probe | Map.values(Map.take(running.calls, probe.passed))]
      inside? = Enum.any?(calls, &(guards?(&1) and hd(&1.request.lineage) in lineage))
      {current?, in_time?} = {permit.epoch == epoch, not Clock.passed?(permit.expires)}

      (inside? and (current? or in_time?)) or
        (running.nests_in == epoch and current? and in_time?)
    end)
  end

  @doc "The running probes, as calls of `Brama.Admission.Running`."
  @spec all(State.t()) :: [map()]
  def all(%{running: running}), do: Enum.map(running.probes, &running.calls[&1])

  @doc "Whether a probe of `Brama.call/3` runs. The gate cannot recognize the calls inside it."
  @spec guarded?(State.t()) :: boolean()
  def guarded?(circuit), do: Enum.any?(all(circuit), &guards?/1)

  defp guards?(call), do: call.request.via in [:call, :stream]

  @doc """
  Ends a probe whose outcome is recorded. That also ends the pause after a refused permit, because
  the cluster can allow another probe.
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
