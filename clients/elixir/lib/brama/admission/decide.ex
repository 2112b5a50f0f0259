defmodule Brama.Admission.Decide do
  @moduledoc false
  # Decides whether a call is admitted, is rejected, or waits. See "Decide" in
  # docs/internals/protocol.md.
  #
  # This code runs in the circuit's process, for the callers that the gate cannot answer.
  # `enqueue/3` adds one to the queue, `serve/1` answers those that can be decided, and `waited/2`
  # ends a wait. A `Brama.Permit` is the ticket of any call. Only a probe's has a permit of the
  # cluster, as `id`.

  alias Brama.Permit
  alias Brama.Admission.{Callers, Gate, LastKnownMode, Load, Permits, Probes, Reasons, RetryDelay}
  alias Brama.Admission.{Registration, Running, Siblings, State, Throttle, View}
  alias Brama.Admission.Gate.Publisher
  alias Brama.Admission.Readiness.Waiters
  alias Brama.Admission.Recorder.OfflineRecorder
  alias Brama.Admission.RetryDelay.Backlog
  alias Brama.Admission.Siblings.Cancellations
  alias Brama.Base.{Clock, Settings}

  # `Permits`, `Probes` and `Siblings` share this struct:
  #   - `waiting` and `siblings`: the callers that wait, in the order of their arrival.
  #   - `asking` and `asked_at`: the running request for a permit. `granted` is the spare.
  #   - `pause`: `{epoch, until}` after a refused permit.
  #   - `unanswered_at`: when the offline breaker takes over, if the requests get no answer. After
  #     that, a call at `ask_at` or later causes another request.
  #   - `siblings_wait_in`: the epoch in which siblings wait. The offline breaker has its own flag,
  #     because each of its openings begins another epoch.
  #   - `ended`: the number of the probe's outcome, for whose answer the siblings wait.
  defstruct [:waiting, :asking, :granted, :pause, :siblings_wait_in, :ended] ++
              [:asked_at, :unanswered_at, :ask_at, :backlog, siblings: %{}, waiters: %Waiters{}] ++
              [
                last_known_mode: %LastKnownMode{},
                retry_delay: %RetryDelay{},
                cancellations: %Cancellations{}
              ]

  @type t :: %__MODULE__{}

  @typedoc "The function of `Brama` that asks for admission."
  @type via :: :call | :acquire | :available

  @typedoc "`lineage` and `starter` are those of `Brama.Admission.Callers`."
  @type caller :: %{
          :via => via(),
          :permit => Permit.t(),
          :lineage => [pid()],
          :starter => pid() | nil,
          optional(atom()) => term()
        }

  # The `retry_after` of a rejection for which the cluster has given no time, in milliseconds.
  @retry_soon 100
  # A call inside or beside a probe gets generation 0, so it cannot change the state.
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

    if decision in [:missing, :stale], do: circuit.link.need_view_within(deadline - caller.since)
    circuit = if decision == :missing, do: Registration.register(circuit), else: circuit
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

      permit.sibling ->
        min(since + longest, caller.gives_up_at)

      decision == :ask ->
        wait_deadline(permit, longest)

      timeout ->
        since + min(longest, div(timeout, 10))

      # `Task.await/2` can have a timeout that the client cannot see, so a task waits less.
      decision != :hold and match?([_, _ | _], caller.lineage) ->
        since + div(longest, 4)

      true ->
        since + longest
    end
  end

  defp wait_deadline(permit, longest),
    do: permit.asked_at + min(longest, div(permit.options[:timeout] || 4 * longest, 4))

  defp remind(key, time), do: time && Process.send_after(self(), {:waited, key}, Clock.left(time))

  @doc "Handles a caller's timer. If its time is over, it is decided without the cluster."
  @spec waited(State.t(), integer()) :: State.t()
  def waited(%{admission: %{siblings: siblings}} = circuit, key) when is_map_key(siblings, key) do
    {caller, without} = pop_in(circuit.admission.siblings[key])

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
        reject_with_delay(without, caller, 0)

      true ->
        circuit
    end
  end

  def waited(circuit, key) do
    decision = State.decision(circuit)

    with {caller, rest} <- :gb_trees.take_any(key, circuit.admission.waiting),
         deadline when deadline != nil <- deadline(caller, decision) do
      if Clock.passed?(deadline) do
        # Without a view, a last known mode decides.
        circuit =
          if decision in [:missing, :stale], do: LastKnownMode.end_wait(circuit), else: circuit

        circuit = Publisher.publish(put_in(circuit.admission.waiting, rest))

        cond do
          circuit.gate.admit in [:all, :none] and LastKnownMode.in_effect(circuit) != nil ->
            decide(circuit, circuit.gate.admit, caller)

          decision in [:missing, :stale] and State.admits_alone?(circuit) ->
            admit(circuit, caller, [])

          decision == :ask ->
            refuse(circuit, key, caller, 0)

          # In a half-open circuit, the hold waits for the answer to the report of a probe.
          decision == :hold and circuit.view.admit == :ask ->
            reject_with_delay(circuit, caller, 0)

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

  @doc "Resets `retry_delay` and `cancellations` by the gate, which must be up to date."
  @spec follow_gate(State.t()) :: State.t()
  def follow_gate(%{gate: gate, admission: admission} = circuit) do
    cond do
      gate.admit in [:all, :share] ->
        %{
          circuit
          | admission: %{admission | retry_delay: %RetryDelay{}, cancellations: %Cancellations{}}
        }

      gate.admit == :none and not Clock.passed?(gate.retry_at) ->
        put_in(circuit.admission.retry_delay, %RetryDelay{})

      true ->
        circuit
    end
  end

  @doc "Answers callers in order, up to the first that has to wait. The gate must be up to date."
  @spec serve(State.t()) :: State.t()
  def serve(%{admission: %{waiting: waiting, granted: granted}} = circuit) do
    cond do
      Permits.asks_alone?(circuit) ->
        circuit |> Permits.ask() |> serve()

      Siblings.due?(circuit) ->
        circuit |> wake_siblings() |> serve()

      # No call has taken the permit, and the circuit's state has changed since it came.
      granted && (circuit.gate.epoch != granted.epoch or circuit.gate.admit not in [:ask, :hold]) ->
        circuit |> Permits.give_back() |> serve()

      :gb_trees.is_empty(waiting) ->
        if Clock.passed?(granted[:until]), do: Permits.give_back(circuit), else: circuit

      true ->
        {key, caller, rest} = :gb_trees.take_smallest(waiting)
        # The view can have changed since the caller read the gate.
        caller =
          update_in(
            caller.permit.slot_owner,
            &(&1 && Callers.slot_owner(circuit.gate, caller.lineage))
          )

        case decide(put_in(circuit.admission.waiting, rest), circuit.gate.admit, caller) do
          :wait ->
            if Clock.passed?(granted[:until]), do: Permits.give_back(circuit), else: circuit

          :register ->
            Registration.register(circuit)

          :ask ->
            Permits.ask(circuit)

          {:refuse, pause} ->
            put_in(circuit.admission.waiting, rest) |> refuse(key, caller, pause) |> serve()

          circuit ->
            serve(circuit)
        end
    end
  end

  # Makes the check that `State.decision/1` has found. It has the same number in all clients.
  # Returns the circuit if the caller has its answer, and otherwise what `serve/1` must do.

  # 1. Inside a probe. The call shares the permit of that probe.
  defp decide(circuit, :inside_probe, caller), do: admit(circuit, caller, @beside_probe)

  # 2. View.
  defp decide(_circuit, :stale, _caller), do: :wait
  defp decide(_circuit, :missing, _caller), do: :register

  # 3. Offline breaker, while it is half-open. An open one uses the clause of check 5, and a closed
  # one those of checks 9 and 10.
  defp decide(%{breaker: breaker} = circuit, :local_probe, caller) do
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
      0 -> reject_with_delay(circuit, caller, 0)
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

  # 7. Shedding and its limit.
  defp decide(%{view: %{shedding: %{}} = view} = circuit, :share, %{permit: permit} = caller) do
    {passes?, circuit} =
      cond do
        permit.slot_owner -> {true, circuit}
        view.limit -> get_and_update_in(circuit.reports.load, &Load.admit(&1, permit.paid))
        # `paid`: the call has passed the random draw already, in `Brama.available?/2`.
        permit.paid -> {true, circuit}
        true -> {:rand.uniform() < View.admitted_share(view), circuit}
      end

    if passes?, do: admit(circuit, caller, []), else: shed(circuit, caller, view.shedding)
  end

  # 8. Ramp.
  defp decide(circuit, :share, caller) do
    if :rand.uniform() < View.admitted_share(circuit.view),
      do: admit(circuit, caller, []),
      else: reject(circuit, caller, @retry_soon)
  end

  # 9. Throttle. An inner call passes with its outer call.
  defp decide(%{gate: %{throttled: true}} = circuit, :all, %{permit: %{slot_owner: nil}} = caller) do
    case Throttle.wait(circuit.reports.unanswered.throttle, Clock.now()) do
      # `Brama.available?/2` only asks, and must leave the turn to the call that follows.
      0 when caller.via == :available ->
        admit(circuit, caller, [])

      0 ->
        admit(put_in(circuit.reports.unanswered.throttle.admitted_at, Clock.now()), caller, [])

      wait ->
        gate = %{circuit.gate | cause: :unanswered, status: State.public_status(circuit, :none)}
        tap(circuit, fn _ -> GenServer.reply(caller.from, Gate.reject(gate, wait)) end)
    end
  end

  # 10. Admit.
  defp decide(circuit, :all, caller), do: admit(circuit, caller, [])

  # The caller cannot be a probe. It waits as a sibling, or is rejected.
  defp refuse(circuit, key, %{permit: permit} = caller, pause) do
    probes = for probe <- Siblings.probes_beside(circuit, caller), do: probe.permit

    if Siblings.wait?(circuit) and probes != [] do
      caller = Map.put_new(caller, :gives_up_at, Siblings.gives_up_at(permit, hd(probes)))
      remind(key, wait_deadline(permit, @sibling_wait))
      remind(key, caller.gives_up_at)
      put_in(circuit.admission.siblings[key], put_in(caller.permit.sibling, true))
    else
      # A rejection that a fallback answers cancels nothing, so it gets no time.
      at = if not (permit.fallback and caller.via == :call), do: Clock.now()
      circuit |> Siblings.note_rejection(caller, at) |> reject_with_delay(caller, pause)
    end
  end

  # `Brama.available?/2` returns no time to retry, so its rejection leaves `retry_delay` as it is.
  defp reject_with_delay(circuit, %{via: :available} = caller, pause),
    do: reject(circuit, caller, pause)

  defp reject_with_delay(circuit, caller, pause) do
    {time, circuit} =
      get_and_update_in(circuit.admission.retry_delay, &RetryDelay.next(&1, Clock.now()))

    reject(circuit, caller, max(time, pause))
  end

  defp wake_siblings(%{admission: admission} = circuit) do
    Enum.reduce(
      admission.siblings,
      %{circuit | admission: %{admission | siblings: %{}, ended: nil}},
      fn {key, caller}, circuit -> wait(circuit, key, %{caller | since: Clock.now()}) end
    )
  end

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

    reject(circuit, caller, retry_after, Map.put(changes, :shedding_cause, shedding.cause))
  end

  defp reject(circuit, caller, retry_after, changes \\ %{}) do
    gate = %{circuit.gate | status: State.public_status(circuit, :none)}
    {:error, status} = Gate.reject(gate, retry_after)
    GenServer.reply(caller.from, {:error, Map.merge(status, changes)})
    OfflineRecorder.count_rejection(circuit)
  end

  defp admit(%{gate: gate} = circuit, %{from: {pid, _}} = caller, fields) do
    # A monitored call ends even if its caller is killed. Only probes have `expires`.
    tracked? = fields[:expires] || Gate.tracks?(gate, caller.via)
    monitor = fields[:monitor] || if(tracked?, do: Process.monitor(pid))
    times = [started: Clock.precise(), slow_at: Clock.deadline(gate.slow_ms)]

    %Permit{} =
      permit = struct!(caller.permit, [epoch: gate.epoch, monitor: monitor] ++ times ++ fields)

    permit = Load.begin(permit, Load.slot(circuit.reports.load))
    GenServer.reply(caller.from, {:ok, %{permit | gate: gate}})
    if monitor, do: Running.track(circuit, permit, caller), else: circuit
  end
end
