defmodule Brama.Admission.Decide do
  @moduledoc false
  # Decides about the calls that the gate cannot: those that wait, probes, and calls inside a probe.

  alias Brama.{Outcome, Permit}
  alias Brama.Admission.{Advice, Gate, HeardMode, Load, Recorder, Running, SlotOwner, State, View}
  alias Brama.Admission.Siblings.Cancellations
  alias Brama.Base.{Clock, Settings, Wire}

  # `waiting` has the callers by their order. `asking` is the request for a permit that is in
  # flight, and `granted` its answer until a caller takes it. `pause` follows a refusal, as
  # `{epoch, until}`.
  #
  # At `unanswered_at`, the circuit goes offline because its requests get no answer. A call from
  # `ask_at` on then causes another request.
  #
  # `heard` is what nodes without a quorum say about the mode.
  #
  # At `backlog_end`, all shed calls are back if they follow their `retry_after`. `advice` has
  # that time for the calls after an open period.
  #
  # The other fields are for siblings: see "Probes" in docs/internals/protocol.md. In the epoch
  # `patient_in`, the `cancellations` have shown that rejections cancel probes. Since then,
  # `siblings` wait until the outcome `ended` of a probe is answered. The local breaker has a mark
  # of its own, because each of its pauses begins another epoch.
  defstruct [:waiting, :asking, :granted, :pause, :patient_in, :ended] ++
              [:asked_at, :unanswered_at, :ask_at, :backlog_end, siblings: %{}] ++
              [heard: %HeardMode{}, advice: %Advice{}, cancellations: %Cancellations{}]

  @type t :: %__MODULE__{}

  @typedoc "The function of `Brama` that asks for admission."
  @type via :: :call | :acquire | :available

  @typedoc """
  What the circuit's process knows of a caller. `lineage` is the caller, and the processes for which
  it is a task.
  """
  @type request :: %{
          :via => via(),
          :permit => Permit.t(),
          :lineage => [pid()],
          :starter => pid() | nil,
          optional(atom()) => term()
        }

  @typedoc "The answer to a request for a permit: the generation, or the pause after a refusal."
  @type answer :: {:probe | :admitted | :refused, integer()} | :unknown | :not_applied

  @retry_soon 100
  @unanswered_pause 1_000
  @beside_probe [epoch: {nil, 0, :none}, nested: true, slow_at: nil]
  @sibling_window 100
  @sibling_wait 30_000
  @overdue_wait 120_000
  @max_overdue 8

  @spec new() :: t()
  def new, do: %__MODULE__{waiting: :gb_trees.empty(), backlog_end: Clock.now()}

  @spec enqueue(State.t(), GenServer.from(), request()) :: State.t()
  def enqueue(circuit, from, request) do
    caller = Map.merge(request, %{from: from, since: request.permit.asked_at})

    if Running.inside_probe?(circuit, request.lineage),
      do: admit(circuit, caller, @beside_probe),
      else: wait(circuit, System.unique_integer([:monotonic]), caller)
  end

  defp wait(circuit, key, caller) do
    decision = State.decision(circuit)
    limit = limit(caller, decision)
    remind(key, limit)
    if decision in [:missing, :stale], do: circuit.link.hurry(limit - caller.since)
    circuit = if decision == :missing, do: State.register(circuit), else: circuit
    update_in(circuit.admission.waiting, &:gb_trees.insert(key, caller, &1))
  end

  # When a caller stops waiting. Holds and registrations also have deadlines of their own.
  defp limit(%{permit: permit, since: since} = caller, decision) do
    longest = Settings.get().acquire_timeout
    timeout = permit.options[:timeout]

    cond do
      decision not in [:ask, :hold, :missing, :stale] ->
        nil

      permit.sibling ->
        min(since + longest, caller.gives_up_at)

      decision == :ask ->
        patience(permit, longest)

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
  defp patience(permit, longest),
    do: permit.asked_at + min(longest, div(permit.options[:timeout] || 4 * longest, 4))

  defp remind(key, time), do: time && Process.send_after(self(), {:waited, key}, Clock.left(time))

  @doc "Decides about a caller without the cluster, if it has waited long enough."
  @spec waited(State.t(), integer()) :: State.t()
  def waited(%{admission: %{siblings: siblings}} = circuit, key) when is_map_key(siblings, key) do
    {caller, without} = pop_in(circuit.admission.siblings[key])
    probe = Enum.find(probes_beside(circuit, caller), &(length(&1.passed) < @max_overdue))

    cond do
      probe && Clock.passed?(patience(caller.permit, @sibling_wait)) ->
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
         limit when limit != nil <- limit(caller, decision) do
      if Clock.passed?(limit) do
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
        tap(circuit, fn _ -> remind(key, limit) end)
      end
    else
      _ -> circuit
    end
  end

  @doc "Resets what a closing or a new open period ends. The gate must be up to date."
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
      asks_alone?(circuit) ->
        circuit |> ask() |> serve()

      siblings_due?(circuit) ->
        circuit |> wake_siblings() |> serve()

      granted && (circuit.gate.epoch != granted.epoch or circuit.gate.admit not in [:ask, :hold]) ->
        circuit |> return_permit() |> serve()

      :gb_trees.is_empty(waiting) ->
        if Clock.passed?(granted[:until]), do: return_permit(circuit), else: circuit

      true ->
        {key, caller, rest} = :gb_trees.take_smallest(waiting)
        # The view can have changed since the caller has read the gate.
        caller =
          update_in(caller.permit.lender, &(&1 && SlotOwner.find(circuit.gate, caller.lineage)))

        case decide(put_in(circuit.admission.waiting, rest), circuit.gate.admit, caller) do
          :wait ->
            if Clock.passed?(granted[:until]), do: return_permit(circuit), else: circuit

          :register ->
            State.register(circuit)

          :ask ->
            ask(circuit)

          {:refuse, pause} ->
            put_in(circuit.admission.waiting, rest) |> refuse(key, caller, pause) |> serve()

          circuit ->
            serve(circuit)
        end
    end
  end

  # No call waits for this request.
  defp asks_alone?(%{local: :unanswered, offline: false, admission: %{asking: nil}} = circuit),
    do: circuit.active_at >= circuit.admission.ask_at

  defp asks_alone?(_circuit), do: false

  defp decide(_circuit, decision, _caller) when decision in [:hold, :stale], do: :wait
  defp decide(_circuit, :missing, _caller), do: :register
  defp decide(circuit, :all, caller), do: admit(circuit, caller, [])

  defp decide(circuit, :none, caller) do
    case Clock.left(circuit.gate.retry_at) do
      0 -> advise(circuit, caller, 0)
      left -> reject(circuit, caller, left)
    end
  end

  defp decide(%{view: %{shedding: %{}}} = circuit, :share, caller)
       when caller.permit.lender != nil,
       do: admit(circuit, caller, [])

  defp decide(%{view: view} = circuit, :share, caller) do
    {passes?, circuit} =
      cond do
        view.limit -> get_and_update_in(circuit.reports.load, &Load.admit(&1, caller.permit.paid))
        # `Brama.available?/2` has drawn for this call.
        view.shedding && caller.permit.paid -> {true, circuit}
        true -> {:rand.uniform() < View.admitted_share(view), circuit}
      end

    cond do
      passes? -> admit(circuit, caller, [])
      view.shedding -> shed(circuit, caller, view.shedding)
      true -> reject(circuit, caller, @retry_soon)
    end
  end

  defp decide(%{breaker: breaker} = circuit, :local_probe, caller) do
    if breaker.probe_until == nil or Clock.passed?(breaker.probe_until) do
      until = Clock.deadline(breaker.rules.probe_timeout)
      admit(put_in(circuit.breaker.probe_until, until), caller, expires: until)
    else
      {:refuse, 0}
    end
  end

  defp decide(%{admission: admission} = circuit, :ask, %{from: {pid, _}} = caller) do
    {epoch, until} = admission.pause || {nil, nil}

    cond do
      not Process.alive?(pid) ->
        circuit

      admission.granted ->
        admit(put_in(circuit.admission.granted, nil), caller, admission.granted.fields)

      epoch == circuit.gate.epoch and not Clock.passed?(until) ->
        {:refuse, Clock.left(until)}

      Clock.passed?(limit(caller, :ask)) and admission.asking != nil ->
        {:refuse, 0}

      admission.asking ->
        :wait

      true ->
        :ask
    end
  end

  # There is no place for another probe.
  defp refuse(circuit, key, %{permit: permit} = caller, pause) do
    probes = for probe <- probes_beside(circuit, caller), do: probe.permit

    if patient?(circuit) and probes != [] do
      caller = Map.put_new(caller, :gives_up_at, gives_up_at(permit, hd(probes)))
      remind(key, patience(permit, @sibling_wait))
      remind(key, caller.gives_up_at)
      put_in(circuit.admission.siblings[key], put_in(caller.permit.sibling, true))
    else
      at = if not (permit.fallback and caller.via == :call), do: Clock.now()
      circuit |> note_rejection(caller, at) |> advise(caller, pause)
    end
  end

  @doc "Notes a rejection that can cancel probes. `at` is `nil` if a fallback answers it."
  @spec note_rejection(State.t(), request(), integer() | nil) :: State.t()
  def note_rejection(circuit, caller, at) do
    # A call that has waited for a probe is close to its own limit, so its end shows nothing.
    probes =
      for probe <- probes_beside(circuit, caller),
          not (probe.permit.sibling or caller.permit.sibling),
          do: probe.permit.monitor

    update_in(circuit.admission.cancellations, &Cancellations.reject(&1, probes, at))
  end

  # Rejects a call after the open period. `Brama.available?/2` gives its caller no time to retry.
  defp advise(circuit, %{via: :available} = caller, pause), do: reject(circuit, caller, pause)

  defp advise(circuit, caller, pause) do
    {time, circuit} = get_and_update_in(circuit.admission.advice, &Advice.next(&1, Clock.now()))
    reject(circuit, caller, max(time, pause))
  end

  # The probes whose sibling the caller is. One that holds a probe would wait for itself.
  defp probes_beside(circuit, caller) do
    for %{permit: probe, request: %{lineage: [pid | _]}} = call <- Running.probes(circuit),
        caller.permit.asked_at < Permit.admitted_at(probe) + @sibling_window,
        probe.epoch == circuit.gate.epoch and pid != hd(caller.lineage),
        do: call
  end

  # A timeout begins at the admission. A probe must reach its own before a rejection cancels it.
  defp gives_up_at(permit, probe),
    do: Permit.admitted_at(probe) + @sibling_window + (permit.options[:timeout] || @overdue_wait)

  @doc "Whether siblings wait."
  @spec patient?(State.t()) :: boolean()
  def patient?(%{admission: %{cancellations: %{trial: true}}}), do: true
  def patient?(%{breaker: nil} = circuit), do: circuit.admission.patient_in == circuit.gate.epoch
  def patient?(circuit), do: circuit.breaker.patient

  defp siblings_due?(%{admission: %{siblings: siblings, ended: ended}} = circuit) do
    siblings != %{} and
      (not patient?(circuit) or circuit.gate.admit in [:all, :none] or
         (ended != nil and (circuit.breaker != nil or circuit.reports.answered >= ended)))
  end

  defp wake_siblings(%{admission: admission} = circuit) do
    Enum.reduce(
      admission.siblings,
      %{circuit | admission: %{admission | siblings: %{}, ended: nil}},
      fn {key, caller}, circuit -> wait(circuit, key, %{caller | since: Clock.now()}) end
    )
  end

  @doc "A probe has ended, and its outcome is recorded. Refusals from before are out of date."
  @spec free(State.t(), Permit.t(), Cancellations.ending()) :: State.t()
  def free(
        %{admission: admission, breaker: breaker} = circuit,
        %{expires: expires} = probe,
        ending
      ) do
    others = circuit.running.probes

    {patient?, cancellations} =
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
      not patient? -> circuit
      breaker -> put_in(circuit.breaker.patient, breaker.state != :closed)
      true -> put_in(circuit.admission.patient_in, probe.epoch)
    end
  end

  # The request outlasts a caller with a short deadline, so that the next one can take its permit.
  defp ask(%{name: name} = circuit) do
    id = Wire.random_id()
    until = Clock.deadline(Settings.get().acquire_timeout)
    circuit.link.request_permit(name, id, until)

    %{
      circuit
      | admission: %{circuit.admission | asking: {id, circuit.gate.epoch}, asked_at: Clock.now()}
    }
  end

  @doc "Keeps the clients of a large fleet from asking for a permit all at once."
  @spec delay(State.t()) :: State.t()
  def delay(circuit) do
    case circuit.link.patience() do
      0 -> circuit
      most -> pause(circuit, State.epoch(circuit), :rand.uniform(most))
    end
  end

  @doc "Handles the answer to the request for a permit."
  @spec answer(State.t(), answer()) :: State.t()
  def answer(%{admission: %{asking: {id, epoch}}} = circuit, result) do
    circuit = put_in(circuit.admission.asking, nil)

    circuit =
      if is_tuple(result),
        do: circuit |> end_unanswered() |> Recorder.online(),
        else: unanswered(circuit)

    case result do
      {:admitted, generation} ->
        grant(circuit, epoch: {circuit.cluster_id, generation, nil})

      {:probe, generation} ->
        expires = Clock.deadline(circuit.status.probe_timeout)
        grant(circuit, epoch: {circuit.cluster_id, generation, nil}, id: id, expires: expires)

      {:refused, pause} ->
        pause(circuit, epoch, pause)

      :unknown ->
        circuit |> return_permit(id) |> pause(epoch, @retry_soon)

      :not_applied ->
        pause(circuit, epoch, @retry_soon)
    end
  end

  defp unanswered(%{view: %{admit: :ask}, admission: admission} = circuit) do
    at = admission.unanswered_at || admission.asked_at + Settings.get().unreachable_after

    %{
      circuit
      | admission: %{admission | unanswered_at: at, ask_at: Clock.deadline(@unanswered_pause)}
    }
  end

  defp unanswered(circuit), do: circuit

  @doc "The cluster has answered, or has sent another generation. So its view decides again."
  @spec end_unanswered(State.t()) :: State.t()
  def end_unanswered(circuit) do
    circuit = put_in(circuit.admission.unanswered_at, nil)
    if circuit.local == :unanswered, do: State.follow_view(circuit), else: circuit
  end

  defp grant(circuit, fields) do
    # A number is smaller than `nil`.
    until = min(Clock.deadline(Settings.get().acquire_timeout), fields[:expires])

    put_in(circuit.admission.granted, %{fields: fields, epoch: State.epoch(circuit), until: until})
  end

  @doc "Gives back the permit that no caller has taken."
  @spec return_permit(State.t()) :: State.t()
  def return_permit(%{admission: %{granted: granted}} = circuit),
    do: return_permit(put_in(circuit.admission.granted, nil), granted[:fields][:id])

  defp return_permit(circuit, nil), do: circuit

  defp return_permit(circuit, id),
    do: Recorder.record(circuit, %Outcome{kind: :ignored, permit_id: id}, {nil, nil, nil})

  defp pause(circuit, epoch, duration),
    do: put_in(circuit.admission.pause, {epoch, Clock.deadline(duration)})

  defp shed(circuit, caller, %{reason: reason} = shedding) do
    changes = %{reason: reason, reason_text: reason || "", explanation: shedding.explanation}
    {retry_after, circuit} = spread(circuit, caller, shedding.retry_after || @retry_soon)
    reject(circuit, caller, retry_after, changes)
  end

  # "Spread the time" in docs/internals/protocol.md.
  defp spread(%{view: %{shedding: shedding}} = circuit, caller, retry_after)
       when shedding.spacing != nil and caller.via != :available do
    backlog = Clock.left(circuit.admission.backlog_end)
    backlog = if backlog > shedding.max_backlog, do: 0, else: backlog

    {backlog + ceil(retry_after * (0.5 + :rand.uniform())),
     put_in(circuit.admission.backlog_end, Clock.deadline(backlog + shedding.spacing))}
  end

  defp spread(circuit, _caller, retry_after), do: {retry_after, circuit}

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

    permit = Load.begin(permit, Load.place(circuit.reports.load))
    GenServer.reply(caller.from, {:ok, %{permit | gate: gate}})
    if monitor, do: Running.track(circuit, permit, caller), else: circuit
  end
end
