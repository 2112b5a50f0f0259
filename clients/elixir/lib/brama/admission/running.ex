defmodule Brama.Admission.Running do
  @moduledoc false
  # The calls that a circuit's process monitors, and what the end of each call counts as.
  #
  # Some calls need watching while they run. A probe must end even if its process is killed, or no
  # other call could test the dependency. A call that hangs must count as slow before it ends: if
  # the policy's time for slow calls is 2 s, a timer counts it after 2 s. So the circuit monitors
  # probes, calls that can become slow, and calls from `Brama.acquire/2`, whose end the program
  # reports itself.
  #
  # A timeout is not the dependency's fault if this VM has used up the time. *Lost time* is the
  # call's wait for admission, plus the *stalls* in which the VM did not run. A timeout is ignored
  # if the wait exceeds a tenth of the call's whole time, or the lost time exceeds half of it. For
  # example, a call times out after 2 s, of which half is 1 s. So it counts as a failure after a
  # stall of 300 ms, and is ignored after a stall of 1.2 s.
  #
  # Terms:
  #   - circuit: each circuit has one process in this VM. The argument `circuit` is the state of
  #     that process, a `Brama.Admission.State`.
  #   - `Brama.Permit`: the struct that records the admission of any call. It is the `permit` in
  #     this code. Despite its name, it has a permission from the cluster only for a probe, in its
  #     field `id`.
  #   - probe: a real call that tests whether the dependency is back, while the circuit is
  #     half-open.
  #   - permit: the cluster's permission for one call to test the dependency of a half-open circuit.
  #   - overdue sibling: a call that began together with a probe, and has waited too long for that
  #     probe's end.
  #   - epoch: `{cluster id, generation of the view, generation of the offline breaker}`. A
  #     generation is a number that changes with the state, in the cluster or in this VM's breaker.
  #     Each call remembers the epoch of its admission, so that its outcome cannot change a later
  #     state.
  #   - gate: the row in ETS from which callers read a circuit's decision, without a message to the
  #     circuit's process.
  #   - slow call: a call that runs for longer than the policy's `slow_call_duration`.

  alias Brama.{Outcome, Permit}
  alias Brama.Admission.{Decide, Gate, Load, Probes, Recorder, SlotOwner, State}
  alias Brama.Admission.Siblings.Cancellations
  alias Brama.Base.{Clock, Telemetry}
  alias Brama.Outcome.{Classifier, Failure}

  # `calls` has the monitored calls by their monitors, and `probes` the monitors of the probes.
  # Overdue siblings can be admitted while their probe still runs. The probe's entry has their
  # monitors in `passed`.
  #
  # A call inside a probe must be admitted, or the probe would always fail. `nests_in` is the epoch
  # in which a probe has failed because its own circuit rejected such a call. For the rest of that
  # epoch, all calls are admitted while a probe runs.
  defstruct [:nests_in, calls: %{}, probes: []]

  @type t :: %__MODULE__{}

  # Begins to watch an admitted call. `request` describes its caller. Only a probe has
  # `permit.expires`, the time after which another call may probe.
  @spec track(State.t(), Permit.t(), Decide.caller()) :: State.t()
  def track(circuit, permit, request) do
    call = %{permit: permit, request: request, timer: time(permit), slow: false, passed: []}
    circuit = put_in(circuit.running.calls[permit.monitor], call)

    if permit.expires,
      do: update_in(circuit.running.probes, &[permit.monitor | &1]),
      else: circuit
  end

  @doc """
  Hands a probe over to the call that makes it. A program can ask `Brama.available?/2` first, which
  is then admitted as the probe. The guarded call that follows takes its place.
  """
  @spec adopt(State.t(), reference(), Decide.caller()) :: State.t()
  def adopt(%{running: %{calls: calls}} = circuit, monitor, request)
      when is_map_key(calls, monitor) do
    %{permit: permit} = call = calls[monitor]
    call = %{call | request: request, permit: %{permit | options: request.permit.options}}
    put_in(circuit.running.calls[monitor], call)
  end

  def adopt(circuit, _monitor, _request), do: circuit

  # Sets the timer for the moment at which the call becomes slow. Each stall delays that moment.
  defp time(%{slow_at: nil}), do: nil

  defp time(permit),
    do: Process.send_after(self(), {:slow, permit.monitor}, Clock.left(Permit.slow_at(permit)))

  @doc """
  Handles the timer of a monitored call. Counts the call as slow, or sets the timer again if a stall
  has used up a part of its time.
  """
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
    do: Recorder.record(circuit, %Outcome{kind: :slow, permit_id: permit.id}, permit.epoch)

  @doc """
  Records the end of a call, and returns its events for telemetry. For a cancelled call, `ending` is
  `:cancelled`, or `:dropped` if the call had run past its `drop_limit`.
  """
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
        # An adaptive circuit can limit its running calls. This frees the call's place.
        Load.finish(permit, outcome)
        Process.demonitor(monitor, [:flush])
        if call.timer, do: Process.cancel_timer(call.timer)

        {events, circuit} =
          update_in(circuit.running.probes, &List.delete(&1, monitor))
          |> finish(permit, %{outcome | was_slow: call.slow, permit_id: permit.id})

        {events,
         if(permit.expires, do: end_probe(circuit, permit, outcome, ending), else: circuit)}
    end
  end

  defp end_probe(%{status: status} = circuit, permit, outcome, ending) do
    # This lets the next probe begin, and learns whether rejections of other calls cancel probes.
    circuit = Probes.finish(circuit, permit, ending || outcome.kind)
    # The probe's error is a rejection by this same circuit. So a call inside the probe was not
    # recognized as such.
    own? = outcome.rejected_by == {status.scope, status.identifier}
    if own?, do: put_in(circuit.running.nests_in, permit.epoch), else: circuit
  end

  defp finish(circuit, permit, outcome) do
    paused? = Permit.paused?(permit)
    if outcome.kind == :successes, do: Gate.note_success(circuit.gate)

    # Two kinds of timeouts are ignored. One is explained by lost time. The other is a wait for a
    # connection of a pool while another call has succeeded: the pool is busy, and the dependency
    # works.
    excused? =
      (outcome.class == "timeout" and Permit.delayed?(permit)) or
        (outcome.pool_timeout and Gate.succeeded_since?(circuit.gate, permit.started))

    # `paused?` says that the VM has stood still for 3 s or more during the call, so its outcome is
    # out of date. A probe is then ignored. Any other call gets generation 0, with which it cannot
    # change the circuit's state.
    ignored? = excused? or (paused? and permit.expires != nil)
    outcome = if ignored?, do: %{outcome | kind: :ignored}, else: outcome
    epoch = if paused? and not ignored?, do: {nil, 0, :none}, else: permit.epoch

    # `slot_owner` is set if this call ran inside another call, and used that call's place in the
    # limit of an adaptive circuit. After a few failures, such inner calls need their own place.
    if permit.slot_owner && State.classify(circuit, outcome).kind == :failures,
      do: SlotOwner.count_failure(permit.slot_owner)

    Recorder.finish(circuit, outcome, epoch || State.epoch(circuit), permit.started)
  end

  @doc "The process of a monitored call has exited."
  @spec down(State.t(), reference(), term()) :: State.t()
  def down(circuit, monitor, reason) do
    case circuit.running.calls[monitor] do
      nil ->
        circuit

      # `via` is the function of `Brama` that has asked for admission. `pid` is the caller, and
      # `starter` the process that has started it. If the starter has ended too, a crash may have
      # come from there, so it counts as a cancellation.
      %{permit: permit, request: %{via: :call, lineage: [pid | _], starter: starter}} ->
        abandon(circuit, permit, Failure.of_exit(reason, pid, starter))

      %{permit: permit, request: %{via: :acquire}} ->
        abandon(circuit, permit, :cancelled)

      # The process has only asked `Brama.available?/2`, and may never have begun a call.
      %{permit: permit} ->
        end_for_caller(circuit, permit, Classifier.of_verdict(:ignore), :cancelled)
    end
  end

  @doc """
  Ends a call whose process has exited. `cause` is `:cancelled`, `:timeout` or `{:crashed, reason}`.
  A cancellation after the call's `drop_limit` counts as a timeout.
  """
  @spec abandon(State.t(), Permit.t(), term()) :: State.t()
  def abandon(circuit, permit, cause) do
    # Some programs enforce a timeout by killing the caller. The option `drop_limit` says from which
    # duration on a cancellation means that.
    limit = permit.options[:drop_limit]
    late? = limit != nil and Clock.passed?(Permit.admitted_at(permit) + limit)
    ending = if cause == :cancelled, do: if(late?, do: :dropped, else: :cancelled)
    outcome = Classifier.of_exit(if ending == :dropped, do: :timeout, else: cause)
    if permit.monitor == nil, do: Load.finish(permit, outcome)
    # For an adaptive circuit, `Load.timed/2` adds how long the failed call has run.
    end_for_caller(circuit, permit, Load.timed(outcome, permit), ending)
  end

  @doc """
  Ends all probes that have a permit of the cluster as ignored, which gives the permits back.
  """
  @spec cancel_probes(State.t()) :: State.t()
  def cancel_probes(circuit) do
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
