defmodule Brama.Admission.Probes do
  @moduledoc false
  # The probes that run in this VM, and the calls inside them: "Probes" in
  # docs/internals/protocol.md.

  alias Brama.Permit
  alias Brama.Admission.State
  alias Brama.Admission.Siblings.Cancellations
  alias Brama.Base.Clock

  @doc """
  Whether one of these processes is making a probe. A late one counts until its epoch ends. So do
  the siblings that have passed beside it, because a rejection inside them would cancel it.

  A `GenServer` that a probe calls has no such lineage. Once the rejection of such a call has ended
  a probe, all calls count as inside the next ones.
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

  @doc "Whether a probe of `Brama.call/3` runs. The gate cannot tell which calls are inside it."
  @spec guarded?(State.t()) :: boolean()
  def guarded?(circuit), do: Enum.any?(all(circuit), &(&1.request.via == :call))

  @doc "A probe has ended, and its outcome is recorded. Refusals from before are out of date."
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
