defmodule Brama.Call do
  @moduledoc false
  # The part of a guarded call that runs in the calling process. Successes of a closed circuit and
  # rejections of an open one need only the gate. All else asks the circuit's process.

  alias Brama.{Circuit, Clock, ConnectionManager, EventDispatcher, Name, Outcome, Permit, Status}
  alias Brama.Circuit.Gate

  @typedoc "Whether the circuit monitors the caller and times the call. It does for each probe."
  @type tracking :: :always | :if_timed | :never

  @spec run(Brama.id(), (-> term()), keyword()) :: term()
  def run(identifier, fun, opts) do
    case acquire(identifier, opts, :if_timed) do
      {:ok, permit} ->
        guard(permit, fun, opts[:error_handler] || (&Brama.Decorator.default_error_handler/1))

      {:error, status} ->
        if fallback = opts[:fallback], do: fallback.(status), else: {:error, status}
    end
  end

  defp guard(permit, fun, error_handler) do
    result = fun.()
    release(permit, error_handler.(result))
    result
  catch
    kind, cause ->
      error = Exception.normalize(kind, cause, __STACKTRACE__)
      reason = if is_exception(error), do: Exception.message(error), else: {kind, error}
      release(permit, {:failure, reason, class: Outcome.class(error)})
      :erlang.raise(kind, cause, __STACKTRACE__)
  end

  @spec acquire(Brama.id(), keyword(), tracking()) :: {:ok, Permit.t()} | {:error, Status.t()}
  def acquire(identifier, opts, tracking) do
    name = Name.new(identifier, opts)

    if gate = Gate.lookup(name) do
      admit(gate, take_permit(name), tracking)
    else
      with {:error, error} <- ConnectionManager.start_circuit(identifier, opts), do: raise(error)
      acquire(identifier, opts, tracking)
    end
  end

  @spec available?(Name.t()) :: boolean()
  def available?(name) do
    with %Gate{} = gate <- Gate.lookup(name),
         {:ok, permit} <- admit(gate, take_permit(name), :never) do
      Process.put({__MODULE__, name}, permit)
      true
    else
      _ -> false
    end
  end

  @doc "Ends the call that `available?/1` has admitted, or else reports one of the current epoch."
  @spec report(Name.t(), Outcome.verdict()) :: :ok | {:error, :not_found}
  def report(name, verdict) do
    case {Gate.lookup(name), take_permit(name)} do
      {nil, _} -> {:error, :not_found}
      {%Gate{pid: pid}, %Permit{gate: %Gate{pid: pid}} = permit} -> release(permit, verdict)
      {gate, _} -> release(%Permit{gate: gate}, verdict)
    end
  end

  @spec release(Permit.t(), Outcome.verdict()) :: :ok
  def release(%Permit{gate: gate} = permit, verdict) do
    plain? = permit.monitor == nil and gate.admit == :all and not Clock.passed?(permit.slow_at)

    cond do
      plain? and verdict == :success and Gate.count_success(gate) -> announce_success(gate)
      plain? and verdict == :ignore -> Gate.count(gate, :ignored)
      true -> Circuit.call(gate.pid, {:release, permit, Outcome.new(verdict)}, :ok)
    end
  end

  @doc "Drops what `available?/1` has left in this process."
  @spec forget(Name.t()) :: :ok
  def forget(name), do: name |> take_permit() |> cancel()

  defp take_permit(name), do: Process.delete({__MODULE__, name})

  defp cancel(%Permit{monitor: monitor} = permit) when monitor != nil,
    do: release(permit, :ignore)

  defp cancel(_), do: :ok

  # A process that has a probe and asks again keeps it.
  defp admit(gate, %Permit{expires: expires} = probe, tracking) when expires != nil do
    if {probe.gate.pid, probe.epoch} == {gate.pid, gate.epoch} and gate.admit != :none and
         not Clock.passed?(expires) do
      {:ok, probe}
    else
      cancel(probe)
      admit(gate, nil, tracking)
    end
  end

  defp admit(gate, _held, tracking) do
    permit = %Permit{gate: gate, epoch: gate.epoch, slow_at: Clock.deadline(gate.slow_ms)}

    cond do
      gate.admit == :all and not Gate.tracks?(gate, tracking) ->
        {:ok, permit}

      gate.admit == :none and not Clock.passed?(gate.retry_at) ->
        Gate.reject(gate, Clock.left(gate.retry_at))

      true ->
        Circuit.call(gate.pid, {:admit, tracking}, {:ok, permit})
    end
  end

  defp announce_success(%Gate{status: status} = gate) do
    status = %{status | failure_count: 0, last_success_time: Gate.last_success(gate)}
    EventDispatcher.announce(:success, status, status.state)
  end
end
