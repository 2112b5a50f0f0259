defmodule Brama.Admission.Decide do
  @moduledoc false
  # Admits, rejects or queues the calls that need the circuit's process: calls that wait, probes,
  # calls inside a probe, and calls under shedding or a ramp. All other callers read their answer
  # from the gate.
  #
  # Most calls are decided from memory, by the circuit's *view*: what a node of the cluster last
  # told this client to do. The view says to admit all calls, to admit none, or to ask for a permit.
  # Nine checks run in a fixed order, and the first that admits or rejects the call ends the
  # decision. The numbers in the comments below are those of "Decide" in docs/internals/protocol.md.
  #
  # A call can have to wait for the cluster, but it must keep most of its time. For example, a call
  # with a timeout of 200 ms waits for at most 20 ms for a view or for the end of a hold, and 50 ms
  # for a permit. No such wait is longer than the acquire timeout, which is 1 s by default.
  #
  # Waiting callers form a queue. `enqueue/3` adds one, `serve/1` answers those that can be decided,
  # and `waited/2` handles the end of a wait. `Permits`, `Probes` and `Siblings` share the struct of
  # this module.
  #
  # Terms:
  #   - circuit: the state of the process that each circuit has in this VM, a
  #     `Brama.Admission.State`.
  #   - gate: the row in ETS from which callers read a circuit's decision, without a message to the
  #     circuit's process.
  #   - epoch: `{cluster id, generation of the view, generation of the offline breaker}`. It changes
  #     with each change of the circuit's state, and tells current calls from late ones.
  #   - probe: a real call that tests whether the dependency is back, while the circuit is
  #     half-open.
  #   - permit: the cluster's permission for one probe.
  #   - Permit: the struct that each admitted call has. Only that of a probe can also have a permit
  #     of the cluster, in `id`.
  #   - sibling: a call that begins together with a probe of its circuit, before that probe is
  #     100 ms old.
  #   - hold: calls wait for the cluster's answer, because this VM has just reported failures that
  #     can open the circuit.
  #   - offline breaker: the breaker in this VM that decides while the cluster cannot, or during a
  #     suspension.
  #   - heard mode: an operator's order to reject or admit all calls, as told by a node without a
  #     quorum.
  #   - shedding: an adaptive circuit rejects a part of the calls, because its dependency is
  #     overloaded or down.
  #   - ramp: after a closing, the share of admitted calls rises gradually to all.

  alias Brama.Permit
  alias Brama.Admission.{Advice, Gate, HeardMode, Load, Permits, Probes}
  alias Brama.Admission.{Recorder, Running, Siblings, SlotOwner, State, View}
  alias Brama.Admission.Advice.Backlog
  alias Brama.Admission.Readiness.Waiters
  alias Brama.Admission.Siblings.Cancellations
  alias Brama.Base.{Clock, Settings}

  # `waiting` has the callers in their order. `asking` is the request for a permit that is in
  # flight, and `granted` its answer until a caller takes it. After a refused permit, `pause` is
  # `{epoch, until}`, and no request begins before that time.
  #
  # If the requests for permits get no answer, the offline breaker takes over at `unanswered_at`. A
  # call from `ask_at` on then causes another request.
  #
  # `heard` has the heard mode. `backlog` computes the `retry_after` of shed calls, and `advice`
  # that of the calls after an open period. `waiters` make no call: they wait in
  # `Brama.wait_ready/2`.
  #
  # The other fields are for siblings. In a group of tasks, the rejection of a sibling can cancel
  # the probe, and `cancellations` collects the evidence for that. With evidence, `siblings_wait_in`
  # is the current epoch. The `siblings` then wait until the cluster has answered the probe's
  # outcome, whose number is `ended`. The offline breaker has a flag of its own for this, because
  # each of its openings begins another epoch.
  defstruct [:waiting, :asking, :granted, :pause, :siblings_wait_in, :ended] ++
              [:asked_at, :unanswered_at, :ask_at, :backlog, siblings: %{}, waiters: %Waiters{}] ++
              [heard: %HeardMode{}, advice: %Advice{}, cancellations: %Cancellations{}]

  @type t :: %__MODULE__{}

  @typedoc "The function of `Brama` that asks for admission."
  @type via :: :call | :acquire | :available

  @typedoc """
  What the circuit's process knows of a caller. `lineage` is the caller, and the processes for which
  it is a task.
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
  # The fields of a `Brama.Permit` whose call passes with a probe. Its generation is 0, so its
  # outcome counts only in the circuit's totals, and cannot change the state.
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
    if decision in [:missing, :stale], do: circuit.link.hurry(deadline - caller.since)
    circuit = if decision == :missing, do: State.register(circuit), else: circuit
    update_in(circuit.admission.waiting, &:gb_trees.insert(key, caller, &1))
  end

  # The end of a caller's wait. Holds and registrations also have their own deadlines.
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

      # A task can have a timeout that the client cannot see.
      decision != :hold and match?([_, _ | _], caller.lineage) ->
        since + div(longest, 4)

      true ->
        since + longest
    end
  end

  # The end of a wait that may take a quarter of the call's deadline.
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

    probe =
      Enum.find(Siblings.probes_beside(circuit, caller), &(length(&1.passed) < @max_overdue))

    cond do
      probe && Clock.passed?(wait_deadline(caller.permit, @sibling_wait)) ->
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
        circuit = if decision in [:missing, :stale], do: State.end_wait(circuit), else: circuit
        circuit = Recorder.publish(put_in(circuit.admission.waiting, rest))

        cond do
          circuit.gate.admit in [:all, :none] and State.heard_mode(circuit) != nil ->
            decide(circuit, circuit.gate.admit, caller)

          decision in [:missing, :stale] and State.admits_alone?(circuit) ->
            admit(circuit, caller, [])

          decision == :ask ->
            refuse(circuit, key, caller, 0)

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
  Resets the advice after a closing or a new open period, and the evidence about siblings after a
  closing. The gate must be up to date.
  """
  @spec follow_gate(State.t()) :: State.t()
  def follow_gate(%{gate: gate, admission: admission} = circuit) do
    cond do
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
      Permits.asks_alone?(circuit) ->
        circuit |> Permits.ask() |> serve()

      Siblings.due?(circuit) ->
        circuit |> wake_siblings() |> serve()

      granted && (circuit.gate.epoch != granted.epoch or circuit.gate.admit not in [:ask, :hold]) ->
        circuit |> Permits.give_back() |> serve()

      :gb_trees.is_empty(waiting) ->
        if Clock.passed?(granted[:until]), do: Permits.give_back(circuit), else: circuit

      true ->
        {key, caller, rest} = :gb_trees.take_smallest(waiting)
        # The view can have changed since the caller has read the gate.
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

  # The list of "Decide" in docs/internals/protocol.md. `State.decision/1` finds the step that
  # applies to the circuit, and this function takes that step for one caller. It returns the circuit
  # if the caller has its answer.

  # 1. Inside a probe. The call shares the permit of that probe.
  defp decide(circuit, :inside_probe, caller), do: admit(circuit, caller, @beside_probe)

  # 2. View. A heard mode has replaced the view in the decision.
  defp decide(_circuit, :stale, _caller), do: :wait
  defp decide(_circuit, :missing, _caller), do: :register

  # 3. Offline breaker. While it is open or closed, the decision is that of step 5 or 9.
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
      0 -> advise(circuit, caller, 0)
      left -> reject(circuit, caller, left)
    end
  end

  # 6. Half-open.
  defp decide(%{admission: admission} = circuit, :ask, %{from: {pid, _}} = caller) do
    {epoch, until} = admission.pause || {nil, nil}

    cond do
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

  # 7. Shedding and limit.
  defp decide(%{view: %{shedding: %{}} = view} = circuit, :share, %{permit: permit} = caller) do
    {passes?, circuit} =
      cond do
        # An inner call passes.
        permit.slot_owner -> {true, circuit}
        view.limit -> get_and_update_in(circuit.reports.load, &Load.admit(&1, permit.paid))
        # The call has passed the random draw already, in `Brama.available?/2`.
        permit.paid -> {true, circuit}
        true -> {:rand.uniform() < View.admitted_share(view), circuit}
      end

    if passes?, do: admit(circuit, caller, []), else: shed(circuit, caller, view.shedding)
  end

  # 8. Ramp, only without shedding.
  defp decide(circuit, :share, caller) do
    if :rand.uniform() < View.admitted_share(circuit.view),
      do: admit(circuit, caller, []),
      else: reject(circuit, caller, @retry_soon)
  end

  # 9. Admit.
  defp decide(circuit, :all, caller), do: admit(circuit, caller, [])

  # The caller cannot be a probe. It waits if it is a sibling and siblings wait, and is otherwise
  # rejected.
  defp refuse(circuit, key, %{permit: permit} = caller, pause) do
    probes = for probe <- Siblings.probes_beside(circuit, caller), do: probe.permit

    if Siblings.wait?(circuit) and probes != [] do
      caller = Map.put_new(caller, :gives_up_at, Siblings.gives_up_at(permit, hd(probes)))
      remind(key, wait_deadline(permit, @sibling_wait))
      remind(key, caller.gives_up_at)
      put_in(circuit.admission.siblings[key], put_in(caller.permit.sibling, true))
    else
      at = if not (permit.fallback and caller.via == :call), do: Clock.now()
      circuit |> Siblings.note_rejection(caller, at) |> advise(caller, pause)
    end
  end

  # Rejects a call after the open period. `Brama.available?/2` gives its caller no time to retry.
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

  defp shed(circuit, caller, %{reason: reason} = shedding) do
    changes = %{reason: reason, reason_text: reason || "", explanation: shedding.explanation}
    retry_after = shedding.retry_after || @retry_soon

    # `Brama.available?/2` gives its caller no time to retry.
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
    Recorder.count_rejection(circuit)
  end

  defp admit(%{gate: gate} = circuit, %{from: {pid, _}} = caller, fields) do
    tracked? = fields[:expires] || Gate.tracks?(gate, caller.via)
    monitor = fields[:monitor] || if(tracked?, do: Process.monitor(pid))
    times = [started: System.monotonic_time(), slow_at: Clock.deadline(gate.slow_ms)]

    %Permit{} =
      permit = struct!(caller.permit, [epoch: gate.epoch, monitor: monitor] ++ times ++ fields)

    permit = Load.begin(permit, Load.slot(circuit.reports.load))
    GenServer.reply(caller.from, {:ok, %{permit | gate: gate}})
    if monitor, do: Running.track(circuit, permit, caller), else: circuit
  end
end
