defmodule Brama.Admission.Decide do
  @moduledoc false
  # Decides whether a call is admitted, is rejected, or waits. Each circuit has a process, in which
  # this code runs. Most callers never ask that process, because they can read their answer from
  # ETS. This module gets the others: calls that wait, probes, calls inside a probe, and calls of a
  # circuit that admits only a part of them.
  #
  # Calls are decided from memory, by the circuit's *view*: what a node of the cluster last told
  # this client to do. The view says to admit all calls, to admit none, or to ask for a permit. Nine
  # checks run in a fixed order, and the first that admits or rejects the call ends the decision.
  # The comments below have the numbers of the checks:
  #   - 1. A call that begins inside a probe of the same circuit is admitted.
  #   - 2. If there is no current view, the call waits for one.
  #   - 3. If the offline breaker is in use, it decides.
  #   - 4. During a hold, the call waits.
  #   - 5. An open circuit rejects the call.
  #   - 6. A half-open circuit admits the call only with a permit.
  #   - 7. Shedding or the limit of an adaptive circuit can reject the call.
  #   - 8. A ramp can reject the call.
  #   - 9. Otherwise the call is admitted.
  #
  # A call can have to wait for the cluster, but it must keep most of its time. So it waits for at
  # most a tenth of its timeout for a view or for the end of a hold, and a quarter for a permit.
  # With a timeout of 200 ms, these are 20 ms and 50 ms. No such wait is longer than the acquire
  # timeout, a setting that is 1 s by default.
  #
  # Waiting callers form a queue. `enqueue/3` adds one, `serve/1` answers those that can be decided,
  # and `waited/2` handles the end of a wait. `Permits`, `Probes` and `Siblings` share the struct of
  # this module.
  #
  # Terms:
  #   - circuit: each circuit has one process in this VM. The argument `circuit` is the state of
  #     that process, a `Brama.Admission.State`.
  #   - gate: the row in ETS from which callers read a circuit's decision, without a message to the
  #     circuit's process.
  #   - epoch: `{cluster id, generation of the view, generation of the offline breaker}`. The
  #     breaker in this VM numbers its states as the cluster does. Each call remembers the epoch of
  #     its admission, so that its outcome cannot change a later state.
  #   - probe: a real call that tests whether the dependency is back, while the circuit is
  #     half-open.
  #   - permit: the cluster's permission for one call to test the dependency of a half-open circuit.
  #   - `Brama.Permit`: the struct that records the admission of any call. It is the `permit` in
  #     this code. Despite its name, it has a permission from the cluster only for a probe, in its
  #     field `id`.
  #   - sibling: a call that begins before a probe of its circuit has run for 100 ms, as in a group
  #     of parallel calls.
  #   - hold: a short wait of all new calls. It begins when the failures of this VM are enough to
  #     open the circuit, and ends when the cluster has answered their report.
  #   - offline breaker: an ordinary breaker in this VM. It decides while the cluster cannot, and
  #     while the cluster has suspended this client because only its calls fail.
  #   - generation: a number that the cluster raises when a circuit changes its state, and when an
  #     adaptive circuit begins to reject nearly all calls. A call belongs to the generation in
  #     which it was admitted.

  alias Brama.Permit
  alias Brama.Admission.{Advice, Gate, HeardMode, Load, Permits, Probes, Reasons}
  alias Brama.Admission.{Recorder, Running, Siblings, SlotOwner, State, View}
  alias Brama.Admission.Advice.Backlog
  alias Brama.Admission.Readiness.Waiters
  alias Brama.Admission.Siblings.Cancellations
  alias Brama.Base.{Clock, Settings}

  # The queue and the permits:
  #   - `waiting`: the waiting callers, in the order of their arrival.
  #   - `asking`: the request for a permit that is running. It began at `asked_at`.
  #   - `granted`: the permit that the cluster has given, until a caller takes it.
  #   - `pause`: `{epoch, until}` after a refused permit. In that epoch, no request begins before
  #     `until`.
  #   - `unanswered_at`: when the offline breaker takes over, if the requests get no answer. After
  #     that, a call causes another request if it comes at `ask_at` or later.
  #
  # Other parts of the decision:
  #   - `heard`: the heard mode.
  #   - `backlog`: computes the `retry_after` of the calls that shedding rejects.
  #   - `advice`: computes the `retry_after` of the calls that are rejected after an open period.
  #   - `waiters`: the processes that wait in `Brama.wait_ready/2`.
  #
  # In a group of tasks, the rejection of a sibling can cancel the probe. Once that has been seen,
  # siblings wait for the probe instead of being rejected:
  #   - `cancellations`: collects the evidence that rejections cancel probes.
  #   - `siblings_wait_in`: the epoch in which siblings wait. The offline breaker has a separate
  #     flag for this, because each of its openings begins another epoch.
  #   - `siblings`: the siblings that wait now.
  #   - `ended`: outcomes are numbered, and this is the number of the probe's outcome. The siblings
  #     wait until the cluster has answered the report with that outcome.
  defstruct [:waiting, :asking, :granted, :pause, :siblings_wait_in, :ended] ++
              [:asked_at, :unanswered_at, :ask_at, :backlog, siblings: %{}, waiters: %Waiters{}] ++
              [heard: %HeardMode{}, advice: %Advice{}, cancellations: %Cancellations{}]

  @type t :: %__MODULE__{}

  @typedoc "The function of `Brama` that asks for admission."
  @type via :: :call | :acquire | :available

  @typedoc """
  What the circuit's process knows of a caller. `lineage` is the calling process, the process that
  has started it as a `Task`, and so on. `starter` is the process that has started or spawned it.
  """
  @type caller :: %{
          :via => via(),
          :permit => Permit.t(),
          :lineage => [pid()],
          :starter => pid() | nil,
          optional(atom()) => term()
        }

  # The `retry_after` of a rejection for which the cluster has given no time, in milliseconds.
  @retry_soon 100
  # The fields of a `Brama.Permit` for a call that is admitted inside or beside a probe, without a
  # permit from the cluster. It gets generation 0, so its outcome cannot change the circuit's state.
  @beside_probe [epoch: {nil, 0, :none}, nested: true, slow_at: nil]
  # A sibling that has waited so many milliseconds, or a quarter of its timeout, is overdue. Up to
  # `@max_overdue` of those are admitted beside one probe.
  @sibling_wait 30_000
  @max_overdue 8

  @spec new() :: t()
  def new, do: %__MODULE__{waiting: :gb_trees.empty(), backlog: Backlog.new()}

  @doc "Takes a caller that asks for admission. Unless it is inside a probe, `serve/1` answers it."
  @spec enqueue(State.t(), GenServer.from(), caller()) :: State.t()
  def enqueue(circuit, from, request) do
    caller = Map.merge(request, %{from: from, since: request.permit.asked_at})

    if Probes.inside?(circuit, request.lineage),
      do: decide(circuit, :inside_probe, caller),
      else: wait(circuit, System.unique_integer([:monotonic]), caller)
  end

  defp wait(circuit, key, caller) do
    decision = State.decision(circuit)
    deadline = deadline(caller, decision)
    remind(key, deadline)

    # The circuit can have no view (`:missing`), or one that may be out of date (`:stale`). The part
    # of the client that fetches views then learns how long this caller can wait. A circuit gets its
    # first view by being registered in the cluster.
    if decision in [:missing, :stale], do: circuit.link.hurry(deadline - caller.since)
    circuit = if decision == :missing, do: State.register(circuit), else: circuit
    update_in(circuit.admission.waiting, &:gb_trees.insert(key, caller, &1))
  end

  # When a caller stops waiting, or `nil` if it needs no timer under this decision. The wait can end
  # earlier, because a hold and the wait for a first view have deadlines too.
  defp deadline(%{permit: permit, since: since} = caller, decision) do
    longest = Settings.get().acquire_timeout
    timeout = permit.options[:timeout]

    cond do
      decision not in [:ask, :hold, :missing, :stale] ->
        nil

      # The caller has already waited for a probe, and is rejected at `gives_up_at` at the latest.
      permit.sibling ->
        min(since + longest, caller.gives_up_at)

      # The circuit is half-open, and the caller waits for a permit.
      decision == :ask ->
        wait_deadline(permit, longest)

      timeout ->
        since + min(longest, div(timeout, 10))

      # The caller is a task, and `Task.await/2` can have a timeout that the client cannot see. So
      # it waits less.
      decision != :hold and match?([_, _ | _], caller.lineage) ->
        since + div(longest, 4)

      true ->
        since + longest
    end
  end

  # The end of a wait that takes a quarter of the call's timeout, and at most `longest` ms.
  defp wait_deadline(permit, longest),
    do: permit.asked_at + min(longest, div(permit.options[:timeout] || 4 * longest, 4))

  defp remind(key, time), do: time && Process.send_after(self(), {:waited, key}, Clock.left(time))

  @doc """
  Handles the timer of the waiting caller with this key. If its time is over, the caller is admitted
  or rejected without the cluster's answer.
  """
  @spec waited(State.t(), integer()) :: State.t()
  def waited(%{admission: %{siblings: siblings}} = circuit, key) when is_map_key(siblings, key) do
    {caller, without} = pop_in(circuit.admission.siblings[key])

    # `passed` has the overdue siblings that were admitted beside a probe. Find a probe of this
    # sibling that has room for another.
    probe =
      Enum.find(Siblings.probes_beside(circuit, caller), &(length(&1.passed) < @max_overdue))

    cond do
      probe && Clock.passed?(wait_deadline(caller.permit, @sibling_wait)) ->
        # Monitor the sibling, so that the calls inside it pass too. `Brama.available?/2` only asks,
        # and runs no call.
        monitor = if caller.via != :available, do: Process.monitor(hd(caller.lineage))

        put_in(without.running.calls[probe.permit.monitor].passed, [monitor | probe.passed])
        |> admit(caller, [monitor: monitor] ++ @beside_probe)

      Clock.passed?(caller.gives_up_at) ->
        advise(without, caller, 0)

      true ->
        circuit
    end
  end

  def waited(circuit, key) do
    decision = State.decision(circuit)

    with {caller, rest} <- :gb_trees.take_any(key, circuit.admission.waiting),
         deadline when deadline != nil <- deadline(caller, decision) do
      if Clock.passed?(deadline) do
        # If no view has come, a node that is cut off from the majority may still have told of an
        # operator's order to reject or admit all calls, the *heard mode*. `end_wait` lets that
        # order decide, and `publish` writes the result into the gate.
        circuit = if decision in [:missing, :stale], do: State.end_wait(circuit), else: circuit
        circuit = Recorder.publish(put_in(circuit.admission.waiting, rest))

        cond do
          circuit.gate.admit in [:all, :none] and State.heard_mode(circuit) != nil ->
            decide(circuit, circuit.gate.admit, caller)

          # Without a view, the call passes if the offline breaker would admit it.
          decision in [:missing, :stale] and State.admits_alone?(circuit) ->
            admit(circuit, caller, [])

          decision == :ask ->
            refuse(circuit, key, caller, 0)

          # In a half-open circuit, the hold waits for the answer to the report of a probe.
          decision == :hold and circuit.view.admit == :ask ->
            advise(circuit, caller, 0)

          true ->
            reject(circuit, caller, @retry_soon)
        end
      else
        tap(circuit, fn _ -> remind(key, deadline) end)
      end
    else
      _ -> circuit
    end
  end

  @doc """
  Resets `advice` after a closing or a new open period. Resets `cancellations` after a closing. The
  gate must be up to date.
  """
  @spec follow_gate(State.t()) :: State.t()
  def follow_gate(%{gate: gate, admission: admission} = circuit) do
    cond do
      # `:share` is a closed circuit that admits only a part of the calls.
      gate.admit in [:all, :share] ->
        %{circuit | admission: %{admission | advice: %Advice{}, cancellations: %Cancellations{}}}

      gate.admit == :none and not Clock.passed?(gate.retry_at) ->
        put_in(circuit.admission.advice, %Advice{})

      true ->
        circuit
    end
  end

  @doc "Answers callers in order, up to the first that has to wait. The gate must be up to date."
  @spec serve(State.t()) :: State.t()
  def serve(%{admission: %{waiting: waiting, granted: granted}} = circuit) do
    cond do
      # The requests for permits get no answer, so the offline breaker decides. A recent call causes
      # another request, for which no caller waits.
      Permits.asks_alone?(circuit) ->
        circuit |> Permits.ask() |> serve()

      # The waiting siblings can be decided now, as after the end of their probe.
      Siblings.due?(circuit) ->
        circuit |> wake_siblings() |> serve()

      # No call has taken the permit, and the circuit's state has changed since it came.
      granted && (circuit.gate.epoch != granted.epoch or circuit.gate.admit not in [:ask, :hold]) ->
        circuit |> Permits.give_back() |> serve()

      :gb_trees.is_empty(waiting) ->
        if Clock.passed?(granted[:until]), do: Permits.give_back(circuit), else: circuit

      true ->
        {key, caller, rest} = :gb_trees.take_smallest(waiting)
        # `slot_owner` is the running call inside which this call has begun, if it may pass with
        # that outer call. Look it up again, because the view can have changed since the caller read
        # the gate.
        caller =
          update_in(
            caller.permit.slot_owner,
            &(&1 && SlotOwner.find(circuit.gate, caller.lineage))
          )

        case decide(put_in(circuit.admission.waiting, rest), circuit.gate.admit, caller) do
          :wait ->
            if Clock.passed?(granted[:until]), do: Permits.give_back(circuit), else: circuit

          :register ->
            State.register(circuit)

          :ask ->
            Permits.ask(circuit)

          {:refuse, pause} ->
            put_in(circuit.admission.waiting, rest) |> refuse(key, caller, pause) |> serve()

          circuit ->
            serve(circuit)
        end
    end
  end

  # The nine checks. `State.decision/1` finds the check that applies to the circuit now, and this
  # function makes that check for one caller. It returns the circuit if the caller has its answer.
  # Otherwise it says what `serve/1` must do: `:wait`, `:register` the circuit, `:ask` for a permit,
  # or `{:refuse, pause}` if the caller cannot be a probe.

  # 1. Inside a probe. The call shares the permit of that probe.
  defp decide(circuit, :inside_probe, caller), do: admit(circuit, caller, @beside_probe)

  # 2. View. It is out of date (`:stale`), or there is none (`:missing`). If an operator's order
  # applies as a heard mode, the decision is that of the order, and these clauses are not reached.
  defp decide(_circuit, :stale, _caller), do: :wait
  defp decide(_circuit, :missing, _caller), do: :register

  # 3. Offline breaker, while it is half-open. An open one uses the clause of check 5, and a closed
  # one that of check 9.
  defp decide(%{breaker: breaker} = circuit, :local_probe, caller) do
    # One probe runs at a time. If it has not ended by `probe_until`, another call may probe.
    if breaker.probe_until == nil or Clock.passed?(breaker.probe_until) do
      until = Clock.deadline(breaker.rules.probe_timeout)
      admit(put_in(circuit.breaker.probe_until, until), caller, expires: until)
    else
      {:refuse, 0}
    end
  end

  # 4. Hold. `waited/2` rejects the caller if the hold outlasts its deadline.
  defp decide(_circuit, :hold, _caller), do: :wait

  # 5. Open.
  defp decide(circuit, :none, caller) do
    case Clock.left(circuit.gate.retry_at) do
      # The open period has passed, but the next view has not come.
      0 -> advise(circuit, caller, 0)
      left -> reject(circuit, caller, left)
    end
  end

  # 6. Half-open.
  defp decide(%{admission: admission} = circuit, :ask, %{from: {pid, _}} = caller) do
    {epoch, until} = admission.pause || {nil, nil}

    cond do
      # The caller has exited, so it must not use up a permit.
      not Process.alive?(pid) ->
        circuit

      admission.granted ->
        admit(put_in(circuit.admission.granted, nil), caller, admission.granted.fields)

      epoch == circuit.gate.epoch and not Clock.passed?(until) ->
        {:refuse, Clock.left(until)}

      Clock.passed?(deadline(caller, :ask)) and admission.asking != nil ->
        {:refuse, 0}

      admission.asking ->
        :wait

      true ->
        :ask
    end
  end

  # 7. *Shedding*: an adaptive circuit rejects a part of the calls, because its dependency is
  # overloaded or down. If the view has a *limit* on the calls that run at a time, `Load.admit/2`
  # checks that. Otherwise a random share of the calls passes.
  defp decide(%{view: %{shedding: %{}} = view} = circuit, :share, %{permit: permit} = caller) do
    {passes?, circuit} =
      cond do
        # A call inside another running call of this circuit passes with that outer call.
        permit.slot_owner -> {true, circuit}
        view.limit -> get_and_update_in(circuit.reports.load, &Load.admit(&1, permit.paid))
        # `paid`: the call has passed the random draw already, in `Brama.available?/2`.
        permit.paid -> {true, circuit}
        true -> {:rand.uniform() < View.admitted_share(view), circuit}
      end

    if passes?, do: admit(circuit, caller, []), else: shed(circuit, caller, view.shedding)
  end

  # 8. *Ramp*: after a circuit has closed, the share of admitted calls rises gradually to all. There
  # is no ramp during shedding.
  defp decide(circuit, :share, caller) do
    if :rand.uniform() < View.admitted_share(circuit.view),
      do: admit(circuit, caller, []),
      else: reject(circuit, caller, @retry_soon)
  end

  # 9. Admit.
  defp decide(circuit, :all, caller), do: admit(circuit, caller, [])

  # The caller cannot be a probe. If it is a sibling, and rejections have been seen to cancel
  # probes, it waits for the probe. Otherwise it is rejected.
  defp refuse(circuit, key, %{permit: permit} = caller, pause) do
    probes = for probe <- Siblings.probes_beside(circuit, caller), do: probe.permit

    if Siblings.wait?(circuit) and probes != [] do
      caller = Map.put_new(caller, :gives_up_at, Siblings.gives_up_at(permit, hd(probes)))
      remind(key, wait_deadline(permit, @sibling_wait))
      remind(key, caller.gives_up_at)
      put_in(circuit.admission.siblings[key], put_in(caller.permit.sibling, true))
    else
      # Note when the call was rejected, to see whether a cancellation of the probe follows. A
      # rejection that a fallback answers cancels nothing, so it gets no time.
      at = if not (permit.fallback and caller.via == :call), do: Clock.now()
      circuit |> Siblings.note_rejection(caller, at) |> advise(caller, pause)
    end
  end

  # Rejects a call after the open period, with a time to retry that grows with each rejection.
  # `Brama.available?/2` returns no such time, so its rejection leaves `advice` as it is.
  defp advise(circuit, %{via: :available} = caller, pause), do: reject(circuit, caller, pause)

  defp advise(circuit, caller, pause) do
    {time, circuit} = get_and_update_in(circuit.admission.advice, &Advice.next(&1, Clock.now()))
    reject(circuit, caller, max(time, pause))
  end

  defp wake_siblings(%{admission: admission} = circuit) do
    Enum.reduce(
      admission.siblings,
      %{circuit | admission: %{admission | siblings: %{}, ended: nil}},
      fn {key, caller}, circuit -> wait(circuit, key, %{caller | since: Clock.now()}) end
    )
  end

  # Rejects a call because of shedding. `Backlog.spread/3` gives each call another time to retry, so
  # that the rejected calls do not all return at once.
  defp shed(circuit, caller, shedding) do
    reason = Reasons.find(circuit.reasons, shedding.reason).text
    changes = %{reason: reason, reason_text: reason || "", explanation: shedding.explanation}
    retry_after = shedding.retry_after || @retry_soon

    # `Brama.available?/2` returns no time to retry, so its rejection leaves `backlog` as it is.
    {retry_after, circuit} =
      if caller.via == :available,
        do: {retry_after, circuit},
        else:
          get_and_update_in(circuit.admission.backlog, &Backlog.spread(&1, shedding, retry_after))

    reject(circuit, caller, retry_after, changes)
  end

  defp reject(circuit, caller, retry_after, changes \\ %{}) do
    gate = %{circuit.gate | status: State.public_status(circuit, :none)}
    {:error, status} = Gate.reject(gate, retry_after)
    GenServer.reply(caller.from, {:error, Map.merge(status, changes)})
    # The client models the breaker that this VM would have without Brama, to choose when to probe
    # without the cluster. Rejected calls count for that model.
    Recorder.count_rejection(circuit)
  end

  defp admit(%{gate: gate} = circuit, %{from: {pid, _}} = caller, fields) do
    # This process monitors a probe (only probes have `expires`), a call that can become slow, and a
    # call from `Brama.acquire/2`. So such a call ends even if its caller is killed.
    tracked? = fields[:expires] || Gate.tracks?(gate, caller.via)
    monitor = fields[:monitor] || if(tracked?, do: Process.monitor(pid))
    times = [started: System.monotonic_time(), slow_at: Clock.deadline(gate.slow_ms)]

    %Permit{} =
      permit = struct!(caller.permit, [epoch: gate.epoch, monitor: monitor] ++ times ++ fields)

    # An adaptive circuit counts the call as running.
    permit = Load.begin(permit, Load.slot(circuit.reports.load))
    GenServer.reply(caller.from, {:ok, %{permit | gate: gate}})
    if monitor, do: Running.track(circuit, permit, caller), else: circuit
  end
end
