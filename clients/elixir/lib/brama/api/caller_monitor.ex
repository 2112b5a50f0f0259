defmodule Brama.API.CallerMonitor do
  @moduledoc false
  # Monitors the processes that make guarded calls. If one exits during `Brama.call/3`, this process
  # tells the circuit, because the caller can no longer report the outcome.
  use GenServer

  alias Brama.Admission.{Callers, Load}
  alias Brama.Outcome.Failure

  @spec start_link(term()) :: GenServer.on_start()
  def start_link(_), do: GenServer.start_link(__MODULE__, nil, name: Callers.monitor_name())

  @impl true
  def init(nil) do
    # A monitor that comes after the exit cannot tell its reason.
    Process.flag(:priority, :high)
    for pid <- Callers.all(), do: Process.monitor(pid)
    {:ok, nil}
  end

  @impl true
  def handle_info({:monitor, pid}, nil) do
    Process.monitor(pid)
    {:noreply, nil}
  end

  def handle_info({:DOWN, _, :process, pid, reason}, nil) do
    for permit <- Callers.take_held(pid), do: Load.finish(permit, nil)

    for {starter, circuit, permit} <- Callers.take_calls(pid),
        do: send(circuit, {:abandoned, permit, Failure.of_exit(reason, pid, starter)})

    {:noreply, nil}
  end
end
