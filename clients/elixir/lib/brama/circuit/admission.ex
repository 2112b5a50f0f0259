defmodule Brama.Circuit.Admission do
  @moduledoc false
  # Decides about the calls that the gate cannot: those that wait, probes, and calls inside a probe.

  alias Brama.{Call, Clock, Cluster, Outcome, Permit, Settings}
  alias Brama.Circuit.{Gate, Reports, Running, State, View}

  # `waiting` has the callers by their order. `asking` is the request for a permit that is in
  # flight, and `granted` its answer until a caller takes it. `pause` follows a refusal, as
  # `{epoch, until}`.
  defstruct [:waiting, :asking, :granted, :pause]

  @type t :: %__MODULE__{}

  @retry_soon 100
  @totals_only {nil, 0, :none}

  @spec new() :: t()
  def new, do: %__MODULE__{waiting: :gb_trees.empty()}

  @spec enqueue(State.t(), GenServer.from(), Call.request()) :: State.t()
  def enqueue(circuit, from, request) do
    caller = Map.put(request, :from, from)

    if Running.inside_probe?(circuit, request.lineage) do
      admit(circuit, caller, epoch: @totals_only, nested: true, slow_at: nil)
    else
      decision = State.decision(circuit)
      key = System.unique_integer([:monotonic])
      remind(key, limit(caller, decision))
      circuit = if decision == :missing, do: State.register(circuit), else: circuit
      update_in(circuit.admission.waiting, &:gb_trees.insert(key, caller, &1))
    end
  end

  # When a caller stops waiting. Holds and registrations also have deadlines of their own.
  defp limit(%{permit: permit} = caller, decision) do
    longest = Settings.get().acquire_timeout
    timeout = permit.options[:timeout]

    cond do
      decision == :ask ->
        permit.asked_at + min(longest, div(timeout || 4 * longest, 4))

      decision not in [:hold, :missing, :stale] ->
        nil

      timeout ->
        permit.asked_at + min(longest, div(timeout, 10))

      # A task can have a timeout that the client cannot see.
      decision != :hold and match?([_, _ | _], caller.lineage) ->
        permit.asked_at + div(longest, 4)

      true ->
        permit.asked_at + longest
    end
  end

  defp remind(key, time), do: time && Process.send_after(self(), {:waited, key}, Clock.left(time))

  @doc "Decides about a caller without the cluster, if it has waited long enough."
  @spec waited(State.t(), integer()) :: State.t()
  def waited(circuit, key) do
    decision = State.decision(circuit)

    with {caller, rest} <- :gb_trees.take_any(key, circuit.admission.waiting),
         limit when limit != nil <- limit(caller, decision) do
      if Clock.passed?(limit) do
        circuit = Reports.publish(put_in(circuit.admission.waiting, rest))

        if decision in [:missing, :stale] and State.admits_alone?(circuit),
          do: admit(circuit, caller, []),
          else: reject(circuit, caller, @retry_soon)
      else
        tap(circuit, fn _ -> remind(key, limit) end)
      end
    else
      _ -> circuit
    end
  end

  @doc "Answers callers in order, up to the first that has to wait. The gate must be up to date."
  @spec serve(State.t()) :: State.t()
  def serve(%{admission: %{waiting: waiting, granted: granted}} = circuit) do
    cond do
      granted && (circuit.gate.epoch != granted.epoch or circuit.gate.admit not in [:ask, :hold]) ->
        circuit |> return_permit() |> serve()

      :gb_trees.is_empty(waiting) ->
        if Clock.passed?(granted[:until]), do: return_permit(circuit), else: circuit

      true ->
        {_, caller, rest} = :gb_trees.take_smallest(waiting)

        case decide(put_in(circuit.admission.waiting, rest), circuit.gate.admit, caller) do
          :wait -> if Clock.passed?(granted[:until]), do: return_permit(circuit), else: circuit
          :register -> State.register(circuit)
          :ask -> ask(circuit)
          circuit -> serve(circuit)
        end
    end
  end

  defp decide(_circuit, decision, _caller) when decision in [:hold, :stale], do: :wait
  defp decide(_circuit, :missing, _caller), do: :register
  defp decide(circuit, :all, caller), do: admit(circuit, caller, [])

  defp decide(circuit, :none, caller),
    do: reject(circuit, caller, Clock.left(circuit.gate.retry_at))

  defp decide(%{view: view} = circuit, :share, caller) do
    cond do
      :rand.uniform() < View.admitted_share(view) -> admit(circuit, caller, [])
      view.shedding -> reject(circuit, caller, @retry_soon, %{reason: view.shedding.reason})
      true -> reject(circuit, caller, @retry_soon)
    end
  end

  defp decide(%{breaker: breaker} = circuit, :local_probe, caller) do
    if breaker.probe_until == nil or Clock.passed?(breaker.probe_until) do
      until = Clock.deadline(breaker.rules.probe_timeout)
      admit(put_in(circuit.breaker.probe_until, until), caller, expires: until)
    else
      reject(circuit, caller, @retry_soon)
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
        reject(circuit, caller, Clock.left(until))

      Clock.passed?(limit(caller, :ask)) and admission.asking != nil ->
        reject(circuit, caller, @retry_soon)

      admission.asking ->
        :wait

      true ->
        :ask
    end
  end

  # The request outlasts a caller with a short deadline, so that the next one can take its permit.
  defp ask(%{name: name} = circuit) do
    {owner, id} = {self(), Cluster.random_id()}
    until = Clock.deadline(Settings.get().acquire_timeout)
    {:ok, _} = Task.start_link(fn -> send(owner, {:permit, Cluster.acquire(name, id, until)}) end)
    put_in(circuit.admission.asking, {id, circuit.gate.epoch})
  end

  @doc "Keeps the clients of a large fleet from asking for a permit all at once."
  @spec delay(State.t()) :: State.t()
  def delay(circuit) do
    case Cluster.get(:patience) do
      0 -> circuit
      most -> pause(circuit, State.epoch(circuit), :rand.uniform(most))
    end
  end

  @doc "Handles the result of `Brama.Cluster.acquire/3`."
  @spec answer(State.t(), tuple() | :unknown) :: State.t()
  def answer(%{admission: %{asking: {id, epoch}}} = circuit, result) do
    circuit = put_in(circuit.admission.asking, nil)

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
    end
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
    do: Reports.record(circuit, %Outcome{kind: :ignored, permit_id: id}, {nil, nil, nil})

  defp pause(circuit, epoch, duration),
    do: put_in(circuit.admission.pause, {epoch, Clock.deadline(duration)})

  defp reject(circuit, caller, retry_after, changes \\ %{}) do
    {:error, status} = Gate.reject(circuit.gate, retry_after)
    GenServer.reply(caller.from, {:error, Map.merge(status, changes)})
    circuit
  end

  defp admit(%{gate: gate} = circuit, %{from: {pid, _}} = caller, fields) do
    monitor = if fields[:expires] || Gate.tracks?(gate, caller.via), do: Process.monitor(pid)
    times = [started: System.monotonic_time(), slow_at: Clock.deadline(gate.slow_ms)]

    %Permit{} =
      permit = struct!(caller.permit, [epoch: gate.epoch, monitor: monitor] ++ times ++ fields)

    GenServer.reply(caller.from, {:ok, %{permit | gate: gate}})
    if monitor, do: Running.track(circuit, permit, caller), else: circuit
  end
end
