defmodule Brama.Admission.Running do
  @moduledoc false
  # The calls that a circuit's process monitors, and what the end of each call counts as.
  #
  # A probe must end even if its process is killed, and a call that hangs must count as slow. So the
  # circuit monitors probes, calls that can become slow, calls from `Brama.acquire/2`, and streams.
  # For lost time, see "Stalls" in docs/internals/protocol.md.

  alias Brama.{Outcome, Permit}
  alias Brama.Admission.{Callers, ClassRules, Decide, Gate, Load, Probes, Recorder, State}
  alias Brama.Admission.Streams
  alias Brama.Admission.Siblings.Cancellations
  alias Brama.Base.{Clock, Telemetry}
  alias Brama.Outcome.{Classifier, Failure}

  # `calls` and `probes` go by monitors. A probe has those of its overdue siblings in `passed`.
  # `nests_in` is the epoch in which the rejection of an inner call has failed a probe. `unrun`
  # counts the tests of the dependency in a row that have returned a query which has not run.
  # `longest_break` belongs to `Brama.Admission.Streams`.
  defstruct [:nests_in, :longest_break, calls: %{}, probes: [], unrun: 0]

  @type t :: %__MODULE__{}

  @max_unrun 3
  # The milliseconds for which a returned stream waits for its reader.
  @reader_wait 2_000

  # Only a probe has `permit.expires`, the time after which another call may probe.
  @spec track(State.t(), Permit.t(), Decide.caller()) :: State.t()
  def track(circuit, permit, request) do
    call = %{permit: permit, request: request, timer: time(permit), slow: false, passed: []}
    call = Map.merge(call, %{unread: nil, reader: nil, first_item_at: nil, counted: false})
    circuit = put_in(circuit.running.calls[permit.monitor], call)

    if permit.expires,
      do: update_in(circuit.running.probes, &[permit.monitor | &1]),
      else: circuit
  end

  @doc "Hands the probe of `Brama.available?/2` over to the guarded call that follows."
  @spec adopt(State.t(), reference(), Decide.caller()) :: State.t()
  def adopt(%{running: %{calls: calls}} = circuit, monitor, request)
      when is_map_key(calls, monitor) do
    %{permit: permit} = call = calls[monitor]
    call = %{call | request: request, permit: %{permit | options: request.permit.options}}
    put_in(circuit.running.calls[monitor], call)
  end

  def adopt(circuit, _monitor, _request), do: circuit

  @doc """
  Keeps a call whose function has returned a stream, and returns its key. Any process can read that
  stream, or none, and nothing shows that it was dropped. So unless `read/3` follows soon, the call
  ends with the `outcome` of its result.
  """
  @spec await_reader(State.t(), Decide.caller(), Outcome.t()) :: {reference() | nil, State.t()}
  def await_reader(circuit, %{permit: %{monitor: nil}} = request, outcome) do
    request = put_in(request.permit.monitor, make_ref())
    circuit |> track(request.permit, request) |> await_reader(request, outcome)
  end

  def await_reader(circuit, %{permit: %{monitor: key}} = request, outcome) do
    if call = circuit.running.calls[key] do
      unwatch(call)
      timer = Process.send_after(self(), {:unread, key}, @reader_wait)
      call = %{call | timer: timer, unread: {outcome, Clock.now()}}
      {key, put_in(circuit.running.calls[key], %{call | request: %{request | via: :unread}})}
    else
      {nil, circuit}
    end
  end

  @doc "A process begins to read the stream. The wait for it does not count as time of the call."
  @spec read(State.t(), reference(), [pid()]) :: State.t()
  def read(circuit, key, [pid | _] = lineage) do
    with %{unread: {_outcome, since}} = call <- circuit.running.calls[key] do
      unwatch(call)
      permit = Permit.skip(call.permit, Clock.now() - since)
      reader = :erlang.monitor(:process, pid, tag: {:reader_down, key})
      request = %{call.request | via: :stream, lineage: lineage}
      call = %{call | permit: permit, request: request, timer: time(permit), reader: reader}
      put_in(circuit.running.calls[key], %{call | unread: nil})
    else
      _ -> circuit
    end
  end

  @doc "Ends the call of a stream, unless a process has begun to read it."
  @spec unread(State.t(), reference()) :: State.t()
  def unread(circuit, key) do
    with %{unread: {outcome, since}, permit: permit} <- circuit.running.calls[key] do
      put_in(circuit.running.calls[key].permit, Permit.skip(permit, Clock.now() - since))
      |> end_for_caller(permit, outcome, nil)
    else
      _ -> circuit
    end
  end

  defp unwatch(call) do
    Process.demonitor(call.reader || call.permit.monitor, [:flush])
    if call.timer, do: Process.cancel_timer(call.timer)
  end

  # Sets the timer for the moment at which the call becomes slow. Each stall delays that moment.
  defp time(%{slow_at: nil}), do: nil

  defp time(permit),
    do: Process.send_after(self(), {:slow, permit.monitor}, Clock.left(Permit.slow_at(permit)))

  @doc "Counts the call as slow, or sets its timer again after a stall."
  @spec slow(State.t(), reference()) :: State.t()
  def slow(circuit, monitor) do
    call = circuit.running.calls[monitor]

    cond do
      # The message can have come just before its timer was cancelled.
      not match?(%{slow: false, unread: nil, first_item_at: nil}, call) ->
        circuit

      Clock.passed?(Permit.slow_at(call.permit)) ->
        count_slow(put_in(circuit.running.calls[monitor].slow, true), call.permit)

      true ->
        put_in(circuit.running.calls[monitor].timer, time(call.permit))
    end
  end

  defp count_slow(circuit, permit),
    do: Recorder.record(circuit, %Outcome{kind: :slow, permit_id: permit.id}, permit.epoch)

  @doc "Records the end of a call, and returns its events. `ending` is for a cancelled call."
  @spec release(State.t(), Permit.t(), Outcome.t(), Cancellations.ending() | nil) ::
          {[Telemetry.event()], State.t()}
  def release(circuit, permit, outcome, ending \\ nil)

  # A call without a monitor has no timer, so only its end shows whether it was slow.
  def release(circuit, %Permit{monitor: nil} = permit, outcome, _ending) do
    slow? = Clock.passed?(Permit.slow_at(permit))
    circuit = if slow?, do: count_slow(circuit, permit), else: circuit
    finish(circuit, permit, %{outcome | was_slow: slow?})
  end

  def release(circuit, %Permit{monitor: monitor}, outcome, ending) do
    case pop_in(circuit.running.calls[monitor]) do
      {nil, circuit} ->
        {[], circuit}

      {%{permit: permit} = call, circuit} ->
        Load.finish(permit, outcome)
        unwatch(call)
        outcome = Streams.ending(circuit, call, outcome)

        {events, circuit} =
          update_in(circuit.running.probes, &List.delete(&1, monitor))
          |> finish(permit, %{outcome | was_slow: call.slow, permit_id: permit.id})

        {events,
         if(permit.expires, do: end_probe(circuit, permit, outcome, ending), else: circuit)}
    end
  end

  defp end_probe(%{status: status} = circuit, permit, outcome, ending) do
    circuit = Probes.finish(circuit, permit, ending || outcome.kind)
    # A rejection by this same circuit shows an inner call that was not recognized.
    own? = outcome.rejected_by == {status.scope, status.identifier}
    if own?, do: put_in(circuit.running.nests_in, permit.epoch), else: circuit
  end

  # Such a query shows nothing, but must not hold a circuit down for ever.
  defp count_unrun(circuit, permit, %{unrun: true} = outcome) do
    if permit.expires || circuit.gate.down do
      unrun = rem(circuit.running.unrun + 1, @max_unrun)

      {put_in(circuit.running.unrun, unrun),
       if(unrun == 0, do: %{outcome | kind: :successes}, else: outcome)}
    else
      {circuit, outcome}
    end
  end

  defp count_unrun(circuit, _permit, outcome), do: {put_in(circuit.running.unrun, 0), outcome}

  defp finish(circuit, permit, outcome) do
    {circuit, outcome} = count_unrun(circuit, permit, outcome)
    paused? = Permit.paused?(permit)
    if outcome.kind in [:successes, :completed], do: Gate.note_success(circuit.gate)
    wait = if outcome.broken_after, do: Permit.last_wait(permit), else: permit

    # If another call has succeeded meanwhile, the pool is busy and the dependency works.
    excused? =
      (outcome.class == "timeout" and Permit.delayed?(wait)) or
        (outcome.pool_timeout and Gate.succeeded_since?(circuit.gate, permit.started))

    # After a pause during the call, its outcome must not change the state.
    ignored? = excused? or (paused? and permit.expires != nil)
    outcome = if ignored?, do: %{outcome | kind: :ignored}, else: outcome
    epoch = if paused? and not ignored?, do: {nil, 0, :none}, else: permit.epoch

    if permit.slot_owner && ClassRules.classify(circuit, outcome).kind == :failures,
      do: Callers.count_failure(permit.slot_owner)

    Recorder.finish(circuit, outcome, epoch || State.epoch(circuit), permit.started)
  end

  @doc "The process of a monitored call has exited."
  @spec down(State.t(), reference(), term()) :: State.t()
  def down(circuit, monitor, reason) do
    case circuit.running.calls[monitor] do
      nil ->
        circuit

      %{permit: permit, request: %{via: :call, lineage: [pid | _], starter: starter}} ->
        abandon(circuit, permit, Failure.of_exit(reason, pid, starter))

      %{permit: permit, request: %{via: via}, first_item_at: nil}
      when via in [:acquire, :stream] ->
        abandon(circuit, permit, :cancelled)

      # The process has left a stream that has answered. Or it has only asked
      # `Brama.available?/2`, and may never have begun a call.
      %{permit: permit} ->
        end_for_caller(circuit, permit, Classifier.of_verdict(:ignore), :cancelled)
    end
  end

  @doc "Ends a call whose process has exited, for a cause of `Failure.of_exit/3`."
  @spec abandon(State.t(), Permit.t(), term()) :: State.t()
  def abandon(circuit, permit, cause) do
    outcome = if cause == :cancelled, do: cancelled(permit), else: Classifier.of_exit(cause)

    ending =
      if cause == :cancelled, do: if(outcome.kind == :failures, do: :dropped, else: :cancelled)

    if permit.monitor == nil, do: Load.finish(permit, outcome)
    end_for_caller(circuit, permit, Load.timed(outcome, permit), ending)
  end

  # Programs enforce a timeout by killing the caller. With `drop_limit: :infinity`, none counts.
  defp cancelled(%{options: %{drop_limit: limit}} = permit) do
    late? = limit != nil and Clock.passed?(Permit.admitted_at(permit) + limit)
    Classifier.of_exit(if(late?, do: :timeout, else: :cancelled))
  end

  defp cancelled(permit),
    do: %Outcome{kind: :ignored, abandoned_since: Permit.admitted_at(permit)}

  @doc "Ends unread streams, and the cluster's probes as ignored, which gives their permits back."
  @spec close(State.t()) :: State.t()
  def close(circuit) do
    circuit = Enum.reduce(Map.keys(circuit.running.calls), circuit, &unread(&2, &1))
    probes = for %{permit: permit} <- Probes.all(circuit), permit.id, do: permit
    Enum.reduce(probes, circuit, &end_for_caller(&2, &1, Classifier.of_verdict(:ignore), nil))
  end

  # Ends a call in place of its caller. The handlers of telemetry are the program's code, so they
  # run later, outside this process.
  defp end_for_caller(circuit, permit, outcome, ending) do
    {events, circuit} = release(circuit, permit, outcome, ending)
    Telemetry.defer(events)
    circuit
  end
end
