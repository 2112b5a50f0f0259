defmodule Brama.Admission.Readiness.Waiters do
  @moduledoc false
  # The processes that wait in `Brama.wait_ready/2`. All have read the readiness `seen`, and set
  # their own timers. Each gets `{address, :changed}` once, when the gate has another readiness. The
  # address is a process alias, so a late message is dropped.

  alias Brama.Admission.{Readiness, State}

  defstruct [:seen, monitors: %{}]

  @type t :: %__MODULE__{seen: Readiness.t(), monitors: %{reference() => reference()}}

  @doc "Adds a waiter that has read the given readiness, or wakes it if that is out of date."
  @spec add(State.t(), pid(), reference(), Readiness.t()) :: State.t()
  def add(%{gate: %{readiness: seen}} = circuit, pid, address, seen) do
    circuit = follow_gate(circuit)
    monitor = :erlang.monitor(:process, pid, tag: {:waiter_down, address})
    monitors = Map.put(circuit.admission.waiters.monitors, address, monitor)
    put_in(circuit.admission.waiters, %__MODULE__{seen: seen, monitors: monitors})
  end

  def add(circuit, _pid, address, _seen) do
    send(address, {address, :changed})
    circuit
  end

  @spec remove(State.t(), reference()) :: State.t()
  def remove(circuit, address) do
    {monitor, monitors} = Map.pop(circuit.admission.waiters.monitors, address)
    if monitor, do: Process.demonitor(monitor)
    put_in(circuit.admission.waiters.monitors, monitors)
  end

  @doc "Wakes the waiters if the gate has another readiness."
  @spec follow_gate(State.t()) :: State.t()
  def follow_gate(%{admission: %{waiters: waiters}} = circuit) do
    if waiters.monitors == %{} or waiters.seen == circuit.gate.readiness,
      do: circuit,
      else: wake(circuit, :changed)
  end

  @doc "Sends `{address, why}` to each waiter, and forgets it."
  @spec wake(State.t(), :changed | :closed) :: State.t()
  def wake(circuit, why) do
    for {address, monitor} <- circuit.admission.waiters.monitors do
      Process.demonitor(monitor)
      send(address, {address, why})
    end

    put_in(circuit.admission.waiters, %__MODULE__{})
  end
end
