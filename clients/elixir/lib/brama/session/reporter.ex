defmodule Brama.Session.Reporter do
  @moduledoc false
  # Takes outcomes from the circuits and sends them in one session, one batch at a time.
  #
  # It blocks until a batch is answered. Its mailbox stays small, because a circuit says only once
  # that it is due, and once more if that becomes urgent.
  use GenServer

  alias Brama.{Error, Log}
  alias Brama.Admission.{Callers, Gate, Outcomes, Registration, WorkQueue}
  alias Brama.Base.{Clock, Name, Wire}
  alias Brama.Outcome.Reason
  alias Brama.Session.{Circuit, Cluster, Requester}
  alias Brama.Transport.{Nodes, Requests}

  # The registered name is public, so it does not follow the module's name.
  @name Brama.Cluster.Reporter

  @burst 8
  @gap 15
  @give_up_after 8 * 60_000
  @remembered 3
  # One more circuit still fits into a request.
  @full_entries 800
  @full_bytes 256 * 1024

  @spec start_link(term()) :: GenServer.on_start()
  def start_link(_), do: GenServer.start_link(__MODULE__, nil, name: @name)

  @spec due(pid(), boolean()) :: :ok
  def due(circuit, urgent?), do: GenServer.cast(@name, {:due, circuit, urgent?})

  @doc "The interval of regular reports has this new limit."
  @spec reschedule(pos_integer()) :: :ok
  def reschedule(limit), do: GenServer.cast(@name, {:reschedule, limit})

  @doc "Another node is in use now. A batch that has begun without a stream continues there."
  @spec follow_node() :: term()
  def follow_node, do: if(pid = Process.whereis(@name), do: send(pid, :follow_node))

  @impl true
  def init(nil) do
    Cluster.give_up(0, "the reporter has crashed")
    # An earlier reporter can have taken circuits from the work queue, and not asked them.
    for {_, pid} <- Gate.circuits(), do: WorkQueue.add(pid)

    state = %{
      session: new_session(),
      due: [],
      urgent: false,
      early_at: Clock.now() - @burst * @gap,
      regular_at: next_regular(0)
    }

    {:ok, state, timeout(state)}
  end

  @impl true
  def handle_cast({:due, pid, urgent?}, state),
    do: wait(%{state | due: [pid | state.due], urgent: state.urgent or urgent?})

  def handle_cast({:reschedule, limit}, state),
    do: wait(%{state | regular_at: min(state.regular_at, within(limit, 0.75))})

  @impl true
  def handle_info(:timeout, state) do
    served = %{state | due: [], urgent: false}

    cond do
      delay(state) > 0 ->
        wait(state)

      Clock.passed?(state.regular_at) ->
        # A call that hangs has no outcome that would put its circuit into the work queue.
        running = Callers.running()
        pids = Enum.uniq(state.due ++ WorkQueue.take() ++ Map.keys(running))
        asks = for pid <- pids, do: {pid, {:regular, Map.get(running, pid, 0)}}
        wait(report(%{served | regular_at: next_regular(0.75)}, asks, 0))

      true ->
        wait(report(served, for(pid <- Enum.uniq(state.due), do: {pid, :early}), @gap))
    end
  end

  def handle_info(_message, state), do: wait(state)

  defp wait(state), do: {:noreply, state, max(timeout(state), delay(state))}

  # After the loss of a busy node, reports wait until one of them cannot.
  defp delay(%{urgent: true}), do: 0
  defp delay(_state), do: Clock.left(Cluster.get(:reconnect_at))

  defp timeout(%{due: []} = state), do: Clock.left(state.regular_at)
  defp timeout(state), do: Clock.left(min(state.early_at, state.regular_at))

  defp next_regular(least),
    do: within(Enum.min([Cluster.report_interval() | WorkQueue.intervals()]), least)

  defp within(interval, least),
    do: Clock.deadline(ceil(interval * (least + (1 - least) * :rand.uniform())))

  # Each batch with outcomes delays later early reports by `cost` milliseconds.
  defp report(state, asks, cost) do
    case take(asks, Reason.deadline(), [], 0, 0) do
      {[], []} ->
        state

      {parts, rest} ->
        batch = %{parts: parts, cluster_id: Cluster.get(:id), give_up_at: nil, failures: 0}
        items = items(parts)
        Cluster.put(in_flight: Outcomes.count(items))
        early_at = max(state.early_at, Clock.now() - (@burst - 1) * @gap)
        state = %{state | early_at: if(items == [], do: early_at, else: early_at + cost)}
        report(%{state | session: deliver(batch, state.session)}, rest, cost)
    end
  end

  defp take([{pid, kind} | rest], until, parts, entries, bytes)
       when entries < @full_entries and bytes < @full_bytes do
    if part = Circuit.call(pid, {:take, kind}, nil) do
      part = part |> with_texts(until) |> age(part.cutoff)
      entries = entries + max(length(part.items), 1)
      take(rest, until, [part | parts], entries, bytes + :erlang.external_size(part))
    else
      take(rest, until, parts, entries, bytes)
    end
  end

  defp take(rest, _until, parts, _entries, _bytes), do: {parts, rest}

  # The circuit learns the last texts, so that it finds their terms when the cluster names them.
  defp with_texts(part, until) do
    {items, prepared} =
      Enum.map_reduce(part.items, [], fn
        {began, %{reason: %Reason{} = reason} = item}, prepared ->
          reason = Reason.prepare(reason, until)
          {{began, %{item | reason: reason.sent}}, [reason | prepared]}

        entry, prepared ->
          {entry, prepared}
      end)

    for reason <- prepared |> Enum.take(@remembered) |> Enum.reverse(),
        do: send(part.pid, {:prepared, reason})

    %{part | items: items}
  end

  # Old failures must open no circuit.
  defp age(part, cutoff) do
    aged = fn {began, item} ->
      {began, if(began < cutoff, do: Map.put(item, :generation, 0), else: item)}
    end

    %{part | items: Enum.map(part.items, aged)}
  end

  defp items(parts),
    do: for(part <- parts, {_, item} <- part.items, do: Map.put(item, :name, part.wanted.name))

  # Returns the session for the next batch.
  defp deliver(%{parts: parts} = batch, session) do
    items = items(parts)

    request = %{
      cluster_id: batch.cluster_id,
      session: if(items != [], do: session),
      circuits: Enum.map(parts, &Registration.with_age(&1.wanted)),
      items: items,
      can_wait: Enum.all?(parts, &(&1.due != :urgent))
    }

    case attempt(request) do
      {:ok, reply} ->
        Cluster.deliver(reply, Map.new(parts, &{&1.wanted.name, &1.pid}), :sync)
        if reply["has_quorum"], do: deliver_notes(parts, reply["policy_notes"] || [])
        results = reply["results"] || []
        refused = for {item, %{"error" => %{}}} <- Enum.zip(items, results), do: item
        Cluster.put(in_flight: 0)
        Cluster.count_dropped(Outcomes.count(refused))
        acknowledge(parts, results)
        if items == [], do: session, else: %{session | sequence: session.sequence + 1}

      {:error, error} ->
        give_up_at =
          batch.give_up_at || if(error.maybe_applied, do: Clock.deadline(@give_up_after))

        recover(%{batch | give_up_at: give_up_at, failures: batch.failures + 1}, session, error)
    end
  end

  # Without a stream, nothing shows that the node answers. A task lets the reporter leave it.
  defp attempt(request) do
    node = Nodes.get(:node)

    if Cluster.get(:streaming),
      do: Requester.sync_once(request),
      else: await(Task.async(Requester, :sync_once, [request]), node)
  end

  # The request of the task has a deadline.
  defp await(%Task{ref: ref} = task, node) do
    receive do
      {^ref, result} ->
        Process.demonitor(ref, [:flush])
        result

      :follow_node ->
        if rem(Nodes.get(:node) - node, Nodes.count()) == 0 do
          await(task, node)
        else
          Task.shutdown(task, :brutal_kill)
          message = "a node has not answered, so the client uses another one"
          {:error, %Error{reason: "UNREACHABLE", message: message, maybe_applied: true}}
        end
    end
  end

  defp deliver_notes(parts, notes) do
    by_name = Enum.group_by(notes, &Name.to_wire(Name.from_wire(&1["name"])))

    for %{wanted: wanted} = part <- parts, part.declares? or is_map_key(by_name, wanted.name) do
      send(part.pid, {:notes, wanted.register, Map.get(by_name, wanted.name, [])})
    end
  end

  # Without `give_up_at`, no attempt can have been applied.
  defp recover(%{give_up_at: nil} = batch, %{sequence: n}, %{reason: "SESSION_EXPIRED"})
       when n > 1,
       do: deliver(batch, new_session())

  defp recover(batch, session, error) do
    if (Requests.transient?(error) or error.status == 401) and not Clock.passed?(batch.give_up_at) do
      Requests.back_off(error, batch.failures)

      parts =
        for part <- batch.parts, do: age(part, Circuit.call(part.pid, :cutoff, Clock.stamp()))

      deliver(%{batch | parts: parts}, session)
    else
      Log.warning("dropped a report: #{error.message}")
      Nodes.put(last_error: error.message)
      Cluster.put(in_flight: 0)
      Cluster.count_dropped(Outcomes.count(items(batch.parts)))
      acknowledge(batch.parts, [])
      new_session()
    end
  end

  defp acknowledge(parts, results) do
    for %{"error" => %{"message" => message}} <- results,
        do: Log.warning("dropped outcomes: #{message}")

    Enum.reduce(parts, results, fn part, results ->
      {own, rest} = Enum.split(results, length(part.items))
      send(part.pid, {:answered, part.mark, List.last(own)["applied"]["failure_count"]})
      rest
    end)
  end

  defp new_session do
    id = Wire.random_id()
    Cluster.put(sessions: [id | Enum.take(Cluster.get(:sessions), 1)])
    %{id: id, sequence: 1}
  end
end
