defmodule Brama.Circuit.Admission do
  @moduledoc false
  # The calls about which the gate cannot decide: those that wait, probes, and tracked calls.

  alias Brama.{Clock, Cluster, Outcome, Permit, Settings}
  alias Brama.Circuit.{Gate, Reports, State, View}

  # `asking` is the request for a permit that is in flight. `pause` follows a refusal, as
  # `{epoch, until}`. `calls` has the tracked ones by their monitors.
  defstruct [:waiting, :asking, :pause, calls: %{}]

  @type t :: %__MODULE__{}

  @retry_soon 100

  @spec new() :: t()
  def new, do: %__MODULE__{waiting: :queue.new()}

  @spec enqueue(State.t(), GenServer.from(), Brama.Call.tracking()) :: State.t()
  def enqueue(circuit, from, tracking) do
    circuit = if State.decision(circuit) == :missing, do: State.register(circuit), else: circuit

    caller = %{
      from: from,
      tracking: tracking,
      until: Clock.deadline(Settings.get().acquire_timeout)
    }

    update_in(circuit.admission.waiting, &:queue.in(caller, &1))
  end

  @doc "Answers callers in order, up to the first that has to wait. The gate must be up to date."
  @spec serve(State.t()) :: State.t()
  def serve(circuit) do
    with {{:value, caller}, rest} <- :queue.out(circuit.admission.waiting),
         %{} = circuit <-
           decide(put_in(circuit.admission.waiting, rest), circuit.gate.admit, caller) do
      serve(circuit)
    else
      {:empty, _} -> circuit
      :wait -> circuit
      :register -> State.register(circuit)
    end
  end

  # Holds, registrations and requests for permits have deadlines, so each wait ends.
  defp decide(_circuit, :hold, _caller), do: :wait
  defp decide(_circuit, :missing, _caller), do: :register
  defp decide(circuit, :all, caller), do: admit(circuit, caller, [])

  defp decide(circuit, :none, caller),
    do: reject(circuit, caller, Clock.left(circuit.gate.retry_at))

  defp decide(circuit, :ramp, caller) do
    if :rand.uniform() < View.admitted_share(circuit.view),
      do: admit(circuit, caller, []),
      else: reject(circuit, caller, @retry_soon)
  end

  defp decide(%{breaker: breaker} = circuit, :local_probe, caller) do
    if breaker.probe_until == nil or Clock.passed?(breaker.probe_until) do
      until = Clock.deadline(breaker.rules.probe_timeout)
      admit(put_in(circuit.breaker.probe_until, until), caller, expires: until)
    else
      reject(circuit, caller, @retry_soon)
    end
  end

  defp decide(%{admission: admission} = circuit, :ask, caller) do
    {epoch, until} = admission.pause || {nil, nil}

    cond do
      epoch == circuit.gate.epoch and not Clock.passed?(until) ->
        reject(circuit, caller, Clock.left(until))

      Clock.passed?(caller.until) ->
        reject(circuit, caller, @retry_soon)

      admission.asking ->
        :wait

      true ->
        ask(circuit, caller)
    end
  end

  defp ask(%{name: name} = circuit, caller) do
    {owner, id} = {self(), Cluster.random_id()}

    {:ok, _} =
      Task.start_link(fn -> send(owner, {:permit, Cluster.acquire(name, id, caller.until)}) end)

    put_in(circuit.admission.asking, {caller, id, circuit.gate.epoch})
  end

  @doc "Keeps the clients of a large fleet from asking for a permit all at once."
  @spec delay(State.t()) :: State.t()
  def delay(circuit) do
    case Cluster.get(:patience) do
      0 ->
        circuit

      most ->
        put_in(
          circuit.admission.pause,
          {State.epoch(circuit), Clock.deadline(:rand.uniform(most))}
        )
    end
  end

  @doc "Handles the result of `Brama.Cluster.acquire/3`."
  @spec answer(State.t(), tuple() | :unknown) :: State.t()
  def answer(%{admission: %{asking: {caller, id, epoch}}} = circuit, result) do
    circuit = put_in(circuit.admission.asking, nil)

    case result do
      {:admitted, generation} ->
        admit(circuit, caller, epoch: {circuit.cluster_id, generation, nil})

      {:probe, generation} ->
        expires = Clock.deadline(circuit.status.probe_timeout)

        admit(circuit, caller,
          epoch: {circuit.cluster_id, generation, nil},
          id: id,
          expires: expires
        )

      {:refused, pause} ->
        reject(put_in(circuit.admission.pause, {epoch, Clock.deadline(pause)}), caller, pause)

      :unknown ->
        circuit
        |> Reports.record(%Outcome{kind: :ignored, permit_id: id}, {nil, nil, nil})
        |> reject(caller, @retry_soon)
    end
  end

  defp reject(circuit, caller, retry_after) do
    GenServer.reply(caller.from, Gate.reject(circuit.gate, retry_after))
    circuit
  end

  defp admit(%{gate: gate} = circuit, %{from: {pid, _}} = caller, fields) do
    monitor = if fields[:expires] || Gate.tracks?(gate, caller.tracking), do: Process.monitor(pid)

    permit = %Permit{
      gate: gate,
      epoch: gate.epoch,
      monitor: monitor,
      slow_at: Clock.deadline(gate.slow_ms)
    }

    permit = struct!(permit, fields)
    GenServer.reply(caller.from, {:ok, permit})

    if monitor do
      timer = gate.slow_ms && Process.send_after(self(), {:slow, monitor}, gate.slow_ms)
      put_in(circuit.admission.calls[monitor], %{permit: permit, timer: timer, slow: false})
    else
      circuit
    end
  end

  @doc "A tracked call has passed the limit for slow calls."
  @spec slow(State.t(), reference()) :: State.t()
  def slow(circuit, monitor) do
    case circuit.admission.calls[monitor] do
      nil -> circuit
      call -> count_slow(put_in(circuit.admission.calls[monitor].slow, true), call.permit)
    end
  end

  defp count_slow(circuit, permit),
    do: Reports.record(circuit, %Outcome{kind: :slow, permit_id: permit.id}, permit.epoch)

  @spec release(State.t(), Permit.t(), Outcome.t()) :: State.t()
  def release(circuit, %Permit{monitor: nil} = permit, outcome) do
    slow? = Clock.passed?(permit.slow_at)
    circuit = if slow?, do: count_slow(circuit, permit), else: circuit
    Reports.finish(circuit, %{outcome | was_slow: slow?}, permit.epoch || State.epoch(circuit))
  end

  def release(circuit, %Permit{monitor: monitor}, outcome) do
    case pop_in(circuit.admission.calls[monitor]) do
      {nil, circuit} ->
        circuit

      {%{permit: permit} = call, circuit} ->
        Process.demonitor(monitor, [:flush])
        if call.timer, do: Process.cancel_timer(call.timer)
        outcome = %{outcome | was_slow: call.slow, permit_id: permit.id}
        circuit |> free_probe(permit) |> Reports.finish(outcome, permit.epoch)
    end
  end

  @spec cancel(State.t(), reference()) :: State.t()
  def cancel(circuit, monitor),
    do: release(circuit, %Permit{monitor: monitor}, Outcome.new(:ignore))

  @spec cancel_probes(State.t()) :: State.t()
  def cancel_probes(circuit) do
    probes = for {monitor, call} <- circuit.admission.calls, call.permit.id, do: monitor
    Enum.reduce(probes, circuit, &cancel(&2, &1))
  end

  defp free_probe(circuit, %{expires: nil}), do: circuit

  defp free_probe(%{breaker: %{probe_until: same}} = circuit, %{expires: same}),
    do: put_in(circuit.breaker.probe_until, nil)

  defp free_probe(circuit, _permit), do: put_in(circuit.admission.pause, nil)
end
