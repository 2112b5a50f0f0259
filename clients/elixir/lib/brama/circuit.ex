defmodule Brama.Circuit do
  @moduledoc false
  # The process of one circuit. It never waits for a socket or for another process of the client.
  #
  # Before each message it collects the counters of its gate, and before each reply it publishes the
  # gate. So a caller's outcomes stay in order, and its next call sees their effect.
  use GenServer, restart: :transient

  alias Brama.{Clock, EventDispatcher, Name, Policy, Status}
  alias Brama.Circuit.{Admission, Breaker, Gate, Reports, State}

  @max_sleep 3_600_000

  @spec start_link({Name.t(), Status.t(), Policy.t()}) :: GenServer.on_start()
  def start_link({name, _status, _policy} = args),
    do: GenServer.start_link(__MODULE__, args, name: {:via, Registry, {Brama.Gates, name}})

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
  def init({name, status, policy}) do
    Brama.Cluster.Watcher.refresh()
    {:ok, Reports.publish(State.new(name, status, policy)), {:continue, status}}
  end

  @impl true
  def handle_continue(status, circuit) do
    EventDispatcher.announce(:registration, status, status.state)
    settle(circuit)
  end

  @impl true
  def handle_call(:stop, _from, circuit) do
    remove(Reports.collect(circuit), :connection_unregistered)
    {:stop, :normal, :ok, circuit}
  end

  def handle_call(request, from, circuit) do
    case request(request, from, prepare(circuit)) do
      {:reply, reply, circuit} ->
        {:noreply, circuit, timeout} = settle(circuit)
        {:reply, reply, circuit, timeout}

      circuit ->
        settle(circuit)
    end
  end

  @impl true
  def handle_info({:cleanup, threshold}, circuit) do
    circuit = prepare(circuit)

    if Clock.passed?(circuit.active_at + threshold) and removable?(circuit) do
      remove(circuit, :connection_removed)
      {:stop, :normal, circuit}
    else
      settle(circuit)
    end
  end

  def handle_info(message, circuit), do: message |> info(prepare(circuit)) |> settle()

  defp request({:admit, tracking}, from, circuit), do: Admission.enqueue(circuit, from, tracking)

  defp request({:release, permit, outcome}, _, circuit),
    do: {:reply, :ok, Admission.release(circuit, permit, outcome)}

  defp request(:wanted, _, circuit), do: {:reply, State.wanted(circuit, :watch), circuit}
  defp request(:cutoff, _, circuit), do: {:reply, Reports.cutoff(circuit), circuit}

  defp request({:configure, changes}, _, circuit),
    do: {:reply, :ok, State.configure(circuit, changes)}

  defp request({:take, regular?}, _, circuit) do
    {part, circuit} = Reports.take(circuit, regular?)
    {:reply, part, circuit}
  end

  defp request({:declare, status, policy}, _, circuit) do
    if circuit.view.admit == :missing and circuit.seen > 0 do
      EventDispatcher.announce(:registration, status, status.state)
      {:reply, :ok, State.declare(%{circuit | declared: true}, status, policy)}
    else
      {:reply, :already_registered, %{circuit | declared: true}}
    end
  end

  defp request(:status, _, circuit), do: {:reply, {:ok, State.status(circuit)}, circuit}

  defp request({:status, wire}, _, circuit),
    do:
      {:reply, {:ok, circuit.status |> Status.merge(wire) |> State.own_reason(circuit)}, circuit}

  defp request(:shared?, _, circuit),
    do: {:reply, circuit.seen > 0 and circuit.refused_until == nil, circuit}

  defp request({:switch, event, reason, expiry}, _, %{breaker: breaker} = circuit) do
    breaker =
      case event do
        :circuit_opened -> Breaker.open(breaker, expiry)
        :circuit_closed -> Breaker.close(breaker)
        :circuit_reset -> Breaker.reset(breaker)
      end

    circuit = State.put_reason(%{circuit | active_at: Clock.now()}, reason, nil)
    {:reply, :ok, State.put_breaker(circuit, breaker, event)}
  end

  defp request({:expect, event, reason}, _, circuit) do
    # Under a mode, a command changes only the state underneath.
    shadowed? = circuit.view.mode != nil and event != :connection_unregistered
    silent? = shadowed? or circuit.view.admit == :missing
    {:reply, :ok, State.remember(%{circuit | expected: if(not silent?, do: event)}, reason)}
  end

  defp request({:await, :close, until}, from, circuit),
    do: request({:await, :flush, until}, from, Admission.cancel_probes(circuit))

  defp request({:await, condition, until}, from, circuit) do
    circuit = if condition in [:flush, :synced], do: Reports.flush(circuit), else: circuit
    parked = %{from: from, condition: condition, mark: circuit.reports.recorded, until: until}
    %{circuit | parked: [parked | circuit.parked]}
  end

  defp info({:view, cluster_id, wire, source}, circuit),
    do: circuit |> State.set_cluster(cluster_id) |> State.put_view(wire, source)

  defp info({:cluster, id}, circuit), do: State.set_cluster(circuit, id)
  defp info({:offline, offline}, circuit), do: State.set_offline(circuit, offline)
  defp info({:answered, mark, count}, circuit), do: Reports.answered(circuit, mark, count)
  defp info({:permit, result}, circuit), do: Admission.answer(circuit, result)
  defp info({:slow, monitor}, circuit), do: Admission.slow(circuit, monitor)
  defp info({:DOWN, monitor, :process, _, _}, circuit), do: Admission.cancel(circuit, monitor)

  defp info({:event, type, wire}, circuit) do
    status = circuit.status |> Status.after_event(wire) |> State.own_reason(circuit)
    EventDispatcher.announce(type, status, Status.state(wire["previous_state"]))
    if type == circuit.expected, do: %{circuit | expected: nil}, else: circuit
  end

  # `:collect` and `:timeout` only wake the process.
  defp info(_message, circuit), do: circuit

  defp prepare(circuit), do: circuit |> Reports.collect() |> State.advance()

  defp settle(circuit) do
    circuit = circuit |> State.advance() |> Reports.publish() |> Admission.serve()

    {done, parked} =
      Enum.split_with(circuit.parked, &(met?(&1, circuit) or Clock.passed?(&1.until)))

    Enum.each(done, &GenServer.reply(&1.from, met?(&1, circuit)))

    # A number is smaller than `nil`.
    next = Enum.min(State.deadlines(circuit) ++ Enum.map(parked, & &1.until))

    {:noreply, %{circuit | parked: parked},
     if(next, do: min(Clock.left(next), @max_sleep), else: :infinity)}
  end

  defp met?(%{condition: :flush, mark: mark}, circuit), do: circuit.reports.answered >= mark
  defp met?(_parked, %{offline: true}), do: true
  defp met?(%{condition: :announced}, circuit), do: circuit.expected == nil

  defp met?(%{condition: :synced, mark: mark}, circuit),
    do: circuit.reports.answered >= mark and circuit.registering_until == nil

  # With a cluster, a declared circuit stays: its next call registers it again.
  defp removable?(circuit) do
    match?(%{state: :closed, failure_count: 0}, State.status(circuit)) and
      circuit.admission.calls == %{} and circuit.reports.answered == circuit.reports.recorded and
      (circuit.local == :standalone or not circuit.declared)
  end

  defp remove(circuit, event) do
    Registry.unregister(Brama.Gates, circuit.name)
    Brama.Cluster.Watcher.refresh()
    status = State.status(circuit)
    if circuit.local == :standalone, do: EventDispatcher.announce(event, status, status.state)
  end
end
