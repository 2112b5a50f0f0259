defmodule Brama.Circuit.Running do
  @moduledoc false
  # The calls that a circuit monitors, and what the end of each call counts as.

  alias Brama.{Call, Clock, Failure, Outcome, Permit, Telemetry}
  alias Brama.Circuit.{Reports, State}

  # `calls` has the monitored calls by their monitors. `probers` has the processes of those that
  # are probes of `Brama.call/3`.
  defstruct calls: %{}, probers: %{}

  @type t :: %__MODULE__{}

  @spec track(State.t(), Permit.t(), Call.request()) :: State.t()
  def track(circuit, permit, request) do
    call = %{permit: permit, request: nil, timer: time(permit), slow: false}
    adopt(put_in(circuit.running.calls[permit.monitor], call), permit.monitor, request)
  end

  @doc "Says who makes the call of a permit. A guarded call can take the probe of `available?`."
  @spec adopt(State.t(), reference(), Call.request()) :: State.t()
  def adopt(%{running: %{calls: calls}} = circuit, monitor, request)
      when is_map_key(calls, monitor) do
    %{permit: permit} = call = calls[monitor]
    call = %{call | request: request, permit: %{permit | options: request.permit.options}}
    circuit = put_in(circuit.running.calls[monitor], call)

    if permit.expires && request.via == :call,
      do: put_in(circuit.running.probers[monitor], {hd(request.lineage), permit.expires}),
      else: circuit
  end

  def adopt(circuit, _monitor, _request), do: circuit

  @doc "Whether one of these processes is making a probe."
  @spec inside_probe?(State.t(), [pid()]) :: boolean()
  def inside_probe?(circuit, lineage) do
    Enum.any?(circuit.running.probers, fn {_, {pid, expires}} ->
      pid in lineage and not Clock.passed?(expires)
    end)
  end

  defp time(%{slow_at: nil}), do: nil

  defp time(permit),
    do: Process.send_after(self(), {:slow, permit.monitor}, Clock.left(Permit.slow_at(permit)))

  @doc "A monitored call has passed the limit for slow calls, unless the VM has stalled."
  @spec slow(State.t(), reference()) :: State.t()
  def slow(circuit, monitor) do
    call = circuit.running.calls[monitor]

    cond do
      call == nil ->
        circuit

      Clock.passed?(Permit.slow_at(call.permit)) ->
        count_slow(put_in(circuit.running.calls[monitor].slow, true), call.permit)

      true ->
        put_in(circuit.running.calls[monitor].timer, time(call.permit))
    end
  end

  defp count_slow(circuit, permit),
    do: Reports.record(circuit, %Outcome{kind: :slow, permit_id: permit.id}, permit.epoch)

  @doc "Records the end of a call. Returns its events for telemetry."
  @spec release(State.t(), Permit.t(), Outcome.t()) :: {[Telemetry.event()], State.t()}
  def release(circuit, %Permit{monitor: nil} = permit, outcome) do
    slow? = Clock.passed?(Permit.slow_at(permit))
    circuit = if slow?, do: count_slow(circuit, permit), else: circuit
    finish(circuit, permit, %{outcome | was_slow: slow?})
  end

  def release(circuit, %Permit{monitor: monitor}, outcome) do
    case pop_in(circuit.running.calls[monitor]) do
      {nil, circuit} ->
        {[], circuit}

      {%{permit: permit} = call, circuit} ->
        Process.demonitor(monitor, [:flush])
        if call.timer, do: Process.cancel_timer(call.timer)

        update_in(circuit.running.probers, &Map.delete(&1, monitor))
        |> free_probe(permit)
        |> finish(permit, %{outcome | was_slow: call.slow, permit_id: permit.id})
    end
  end

  defp finish(circuit, permit, outcome) do
    paused? = Permit.paused?(permit)
    excused? = outcome.class == "timeout" and Permit.delayed?(permit)
    ignored? = excused? or (paused? and permit.expires != nil)
    outcome = if ignored?, do: %{outcome | kind: :ignored}, else: outcome
    epoch = if paused? and not ignored?, do: {nil, 0, :none}, else: permit.epoch
    Reports.finish(circuit, outcome, epoch || State.epoch(circuit), permit.started)
  end

  @doc "The process of a monitored call has exited."
  @spec down(State.t(), reference(), term()) :: State.t()
  def down(circuit, monitor, reason) do
    case circuit.running.calls[monitor] do
      nil ->
        circuit

      %{permit: permit, request: %{via: :call, lineage: [pid | _], starter: starter}} ->
        abandon(circuit, permit, Failure.of_exit(reason, pid, starter))

      %{permit: permit, request: %{via: :acquire}} ->
        abandon(circuit, permit, :cancelled)

      # `available?` does not say that a call has begun.
      %{permit: permit} ->
        end_for_caller(circuit, permit, Outcome.new(:ignore))
    end
  end

  @doc "Ends a call whose process has exited, for a cause of `Brama.Failure.of_exit/3`."
  @spec abandon(State.t(), Permit.t(), term()) :: State.t()
  def abandon(circuit, permit, cause) do
    limit = permit.options[:drop_limit]
    late? = limit != nil and Clock.passed?(Permit.admitted_at(permit) + limit)
    cause = if cause == :cancelled and late?, do: :timeout, else: cause
    end_for_caller(circuit, permit, Outcome.abandoned(cause))
  end

  @spec cancel_probes(State.t()) :: State.t()
  def cancel_probes(circuit) do
    probes = for {_, %{permit: permit}} <- circuit.running.calls, permit.id, do: permit
    Enum.reduce(probes, circuit, &end_for_caller(&2, &1, Outcome.new(:ignore)))
  end

  defp end_for_caller(circuit, permit, outcome) do
    {events, circuit} = release(circuit, permit, outcome)
    Telemetry.defer(events)
    circuit
  end

  defp free_probe(circuit, %{expires: nil}), do: circuit

  defp free_probe(%{breaker: %{probe_until: same}} = circuit, %{expires: same}),
    do: put_in(circuit.breaker.probe_until, nil)

  defp free_probe(circuit, _permit), do: put_in(circuit.admission.pause, nil)
end
