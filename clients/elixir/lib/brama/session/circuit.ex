defmodule Brama.Session.Circuit do
  @moduledoc false
  # The process of one circuit. It never waits for a socket or for another process of the client,
  # and runs none of the program's code. `Brama.ConnectionManager` restarts it.
  #
  # Before each message it collects the counters of its gate, and before each reply it publishes the
  # gate. So a caller's outcomes stay in order, and its next call sees their effect.
  use GenServer, restart: :temporary

  alias Brama.Status
  alias Brama.Admission.{Backup, Decide, Events, Gate, LastKnownMode, OfflineBreaker, Permits}
  alias Brama.Admission.{Reasons, Recorder, Registration, Running, Siblings, State, Streams}
  alias Brama.Admission.WorkQueue
  alias Brama.Admission.Gate.Publisher
  alias Brama.Admission.Readiness.Waiters
  alias Brama.Admission.Recorder.{ConsecutiveFailures, Repeats, ReportBuffer}
  alias Brama.Base.{Clock, Settings}
  alias Brama.Outcome.Reason
  alias Brama.Session.{CircuitLink, NodeSearch, RejectionLog, Watcher}
  alias Brama.Transport.Nodes

  @max_sleep 3_600_000

  @spec start_link(Backup.t()) :: GenServer.on_start()
  def start_link(backup), do: GenServer.start_link(__MODULE__, backup)

  @doc "Returns `default` if the circuit is gone. Requests that wait have their own deadlines."
  @spec call(pid() | nil, term(), term()) :: term()
  def call(pid, request, default) do
    GenServer.call(pid, request, :infinity)
  catch
    :exit, _ -> default
  end

  @spec broadcast(term()) :: :ok
  def broadcast(message), do: Enum.each(Gate.circuits(), fn {_, pid} -> send(pid, message) end)

  @impl true
  def init(backup) do
    restarted? = Backup.get(backup.name) != nil
    Backup.put(backup)
    WorkQueue.put_interval(backup.name, nil)
    circuit = Publisher.publish(State.new(backup, CircuitLink))
    Watcher.refresh()
    NodeSearch.need_view_within(Settings.get().acquire_timeout)
    {:ok, circuit, {:continue, restarted?}}
  end

  @impl true
  def handle_continue(restarted?, %{status: status} = circuit) do
    if not restarted?, do: Events.announce(:registration, status, status.state)
    settle(circuit)
  end

  @impl true
  def handle_call(:stop, _from, circuit) do
    remove(Recorder.collect(circuit), :connection_unregistered)
    {:stop, :normal, :ok, circuit}
  end

  def handle_call(request, from, before) do
    case request(request, from, prepare(before)) do
      {reply, circuit} ->
        {:noreply, circuit, timeout} = settle(back_up(circuit, before))
        {:reply, reply, invite_repeats(request, reply, circuit), timeout}

      circuit ->
        settle(back_up(circuit, before))
    end
  end

  defp invite_repeats({:release, _, %{kind: :failures} = outcome}, events, circuit)
       when is_list(events),
       do: Repeats.open(circuit, outcome)

  defp invite_repeats(_request, _reply, circuit), do: circuit

  @impl true
  def handle_info(message, before) do
    circuit = prepare(before)

    if ends?(message, circuit) do
      remove(circuit, :connection_removed)
      {:stop, :normal, circuit}
    else
      message |> info(circuit) |> back_up(before) |> settle()
    end
  end

  defp ends?({:cleanup, threshold}, circuit),
    do: Clock.passed?(circuit.active_at + threshold) and removable?(circuit)

  defp ends?({:forget, since}, circuit),
    do: circuit.active_at == since and forgettable?(circuit) and Gate.forget(circuit.gate)

  defp ends?(_message, _circuit), do: false

  # Returns `{reply, circuit}`, or only the circuit if the reply comes later.
  defp request({:admit, request}, from, circuit), do: Decide.enqueue(circuit, from, request)

  defp request({:adopt, monitor, request}, _, circuit),
    do: {:ok, Running.adopt(circuit, monitor, request)}

  defp request({:release, permit, outcome}, _, circuit) do
    # Rejected callers get the text of the failure that stops them.
    if Reason.pending?(outcome.reason) and ConsecutiveFailures.can_stop_calls?(circuit, outcome),
      do: {:needs_text, circuit},
      else: Running.release(circuit, permit, outcome)
  end

  defp request({:await_reader, request, outcome}, _, circuit),
    do: Running.await_reader(circuit, request, outcome)

  defp request({:read, key, lineage}, _, circuit),
    do: {:ok, Running.read(circuit, key, lineage)}

  defp request({:item, key, down?}, _, circuit), do: Streams.item(circuit, key, down?)

  defp request({:fallback_failed, request, rejected_at}, _, circuit),
    do: {:ok, Siblings.note_rejection(circuit, request, rejected_at)}

  defp request(:give_up, _, circuit) do
    {count, circuit} = ReportBuffer.give_up(circuit)
    {count, Waiters.wake(circuit, :closed)}
  end

  defp request(:wanted, _, circuit), do: {Registration.wanted(circuit, :watch), circuit}
  defp request(:cutoff, _, circuit), do: {ReportBuffer.cutoff(circuit), circuit}

  defp request({:configure, changes}, _, circuit),
    do: {:ok, State.configure(circuit, changes)}

  defp request({:take, kind}, _, circuit), do: ReportBuffer.take(circuit, kind)

  defp request({:declare, %{status: status} = backup}, _, circuit) do
    if circuit.view.admit == :missing and (circuit.seen > 0 or circuit.refusal != nil) do
      Events.announce(:registration, status, status.state)
      {:ok, Registration.declare(circuit, backup)}
    else
      # A guarded call that has come first has no options for the circuit.
      options = if circuit.declared, do: circuit.options, else: backup.options
      circuit = Registration.follow(%{circuit | declared: true, options: options}, backup)
      {:already_registered, circuit}
    end
  end

  defp request({:follow, backup}, _, circuit),
    do: {:ok, Registration.follow(circuit, backup)}

  defp request(:registered, from, %{refusal: nil} = circuit), do: request(:status, from, circuit)
  defp request(:registered, _, circuit), do: {{:error, circuit.refusal}, circuit}

  defp request(:status, _, circuit) do
    status = State.status(circuit)

    {{:ok, if(circuit.breaker, do: Status.local_condition(status), else: status)}, circuit}
  end

  defp request({:status, wire}, _, circuit) do
    status = circuit.status |> Status.merge(wire) |> Status.condition(wire)
    {{:ok, Reasons.own_reason(status, circuit)}, circuit}
  end

  defp request(:shared?, _, circuit),
    do: {circuit.seen > 0 and circuit.refused_until == nil, circuit}

  defp request({:switch, event, reason, expiry}, _, %{breaker: breaker} = circuit) do
    breaker =
      case event do
        :circuit_opened -> OfflineBreaker.open(breaker, expiry)
        :circuit_closed -> OfflineBreaker.close(breaker)
        :circuit_reset -> OfflineBreaker.reset(breaker)
      end

    circuit = Reasons.put_command(%{circuit | active_at: Clock.now()}, reason)
    {:ok, State.put_breaker(circuit, breaker, event)}
  end

  defp request({:expect, event, reason}, _, circuit) do
    # Under a mode, a command changes only the state underneath.
    shadowed? = circuit.view.mode != nil and event != :connection_unregistered
    silent? = shadowed? or circuit.view.admit == :missing or not Settings.get().stream
    {:ok, Reasons.expect(%{circuit | expected: if(not silent?, do: event)}, reason)}
  end

  defp request({:await, :close, until}, from, circuit) do
    circuit = circuit |> Running.close() |> Permits.give_back() |> Waiters.wake(:closed)
    request({:await, :exit, until}, from, circuit)
  end

  defp request({:await, condition, until}, from, circuit) do
    circuit =
      if condition in [:flush, :exit, :synced, :declared],
        do: ReportBuffer.flush(circuit),
        else: circuit

    parked = %{from: from, condition: condition, mark: circuit.reports.recorded, until: until}
    %{circuit | parked: [parked | circuit.parked]}
  end

  defp info({:view, cluster_id, wire, source}, circuit),
    do: circuit |> State.set_cluster(cluster_id) |> State.put_view(wire, source)

  defp info({:view_without_quorum, cluster_id, wire}, circuit),
    do: LastKnownMode.note(circuit, cluster_id, wire)

  defp info(:surveyed, circuit), do: LastKnownMode.end_wait(circuit)

  defp info({:cluster, id}, circuit), do: State.set_cluster(circuit, id)
  defp info({:offline, offline}, circuit), do: State.set_offline(circuit, offline)
  defp info({:answered, mark, count}, circuit), do: Recorder.answered(circuit, mark, count)
  defp info({:prepared, reason}, circuit), do: Reasons.prepared(circuit, reason)
  defp info({:notes, register, notes}, circuit), do: Registration.answer(circuit, register, notes)
  defp info({:permit, result}, circuit), do: Permits.answer(circuit, result)
  defp info({:slow, monitor}, circuit), do: Running.slow(circuit, monitor)
  defp info({:unread, key}, circuit), do: Running.unread(circuit, key)
  defp info({:waited, key}, circuit), do: Decide.waited(circuit, key)

  defp info({:abandoned, permit, cause}, circuit), do: Running.abandon(circuit, permit, cause)

  defp info({:add_waiter, pid, address, seen}, circuit),
    do: Waiters.add(circuit, pid, address, seen)

  defp info({:remove_waiter, address}, circuit), do: Waiters.remove(circuit, address)
  defp info({{:waiter_down, address}, _, _, _, _}, circuit), do: Waiters.remove(circuit, address)

  defp info({:DOWN, monitor, :process, _, reason}, circuit),
    do: Running.down(circuit, monitor, reason)

  defp info({{:reader_down, key}, _, _, _, reason}, circuit),
    do: Running.down(circuit, key, reason)

  defp info({:rejected, cause}, %{status: status} = circuit) do
    why = Status.explanation(cause, State.explanation(circuit, cause))
    text = Reasons.recent_text(circuit.reasons)
    failure = if text, do: ". The last failure in this VM: #{text}"
    RejectionLog.rejects(Status.label(status), "(#{cause})#{if why, do: ": #{why}"}#{failure}")
    Gate.begin_rejections(circuit.gate)
    circuit
  end

  defp info({:event, type, wire}, circuit) do
    status = circuit.status |> Status.after_event(wire) |> Reasons.own_reason(circuit)
    Events.announce(type, status, Status.state(wire["previous_state"]))
    if type == circuit.expected, do: %{circuit | expected: nil}, else: circuit
  end

  # The other messages, such as `:collect`, `:down` and `:timeout`, only wake the process.
  defp info(_message, circuit), do: circuit

  defp prepare(circuit),
    do: circuit |> Recorder.collect() |> State.notice_pause() |> State.advance()

  defp back_up(circuit, before) do
    changed? = circuit.local == :standalone and circuit.breaker != before.breaker

    if changed? or circuit.policy != before.policy or circuit.declared != before.declared or
         circuit.follows != before.follows,
       do: Backup.put(State.backup(circuit))

    circuit
  end

  defp settle(circuit) do
    circuit = circuit |> State.advance() |> Publisher.publish()
    circuit = circuit |> Decide.follow_gate() |> Decide.serve()
    circuit = if circuit.running.probes == [], do: circuit, else: Publisher.publish(circuit)
    circuit = Waiters.follow_gate(circuit)
    if Gate.end_rejections(circuit.gate), do: RejectionLog.admits()
    Gate.put_activity(circuit.gate, ReportBuffer.waiting?(circuit), removable_after(circuit))
    {done, parked} = Enum.split_with(circuit.parked, &(met?(&1, circuit) or in_vain?(&1)))

    Enum.each(done, &GenServer.reply(&1.from, met?(&1, circuit)))

    # A number is smaller than `nil`.
    next =
      Enum.min(
        [circuit.admission.granted[:until] | State.deadlines(circuit)] ++
          LastKnownMode.deadlines(circuit.admission.last_known_mode) ++
          Enum.map(parked, & &1.until)
      )

    {:noreply, %{circuit | parked: parked},
     if(next, do: min(Clock.left(next), @max_sleep), else: :infinity)}
  end

  # Only the program's own flush waits for nodes that refuse connections.
  defp in_vain?(parked),
    do: Clock.passed?(parked.until) or (parked.condition != :flush and Nodes.get(:down))

  defp met?(%{condition: condition, mark: mark}, circuit) when condition in [:flush, :exit],
    do: circuit.reports.answered >= mark

  defp met?(_parked, %{offline: true}), do: true
  defp met?(%{condition: :announced}, circuit), do: circuit.expected == nil

  defp met?(%{condition: :synced, mark: mark}, circuit),
    do: circuit.reports.answered >= mark and circuit.registering_until == nil

  # A stream can bring the view before the cluster has answered the registration.
  defp met?(%{condition: :declared} = parked, circuit) do
    met?(%{parked | condition: :synced}, circuit) and
      (circuit.registration.answered or circuit.view.admit == :missing)
  end

  defp removable?(circuit) do
    match?(%{state: :closed, failure_count: 0}, State.status(circuit)) and
      circuit.running.calls == %{} and circuit.reports.answered == circuit.reports.recorded and
      removable_after(circuit) != nil
  end

  # The cluster keeps the state. An open offline breaker has it only here.
  defp forgettable?(%{admission: admission} = circuit) do
    not (circuit.declared or ReportBuffer.waiting?(circuit)) and
      not match?(%{state: :open}, circuit.breaker) and
      circuit.running.calls == %{} and circuit.parked == [] and admission.asking == nil and
      :gb_trees.is_empty(admission.waiting) and admission.waiters.monitors == %{}
  end

  # With a cluster, a declared circuit stays: its next call registers it again.
  defp removable_after(circuit),
    do: if(circuit.local == :standalone or not circuit.declared, do: circuit.active_at)

  defp remove(circuit, event) do
    Backup.delete(circuit.name)
    Gate.delete(circuit.name)
    Watcher.refresh()
    status = State.status(circuit)
    if circuit.local == :standalone, do: Events.announce(event, status, status.state)
  end
end
