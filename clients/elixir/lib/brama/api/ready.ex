defmodule Brama.API.Ready do
  @moduledoc false
  # `Brama.ready_in/2` and `Brama.wait_ready/2`. Both run in the calling process, and read the gate.
  # A wait has its own timer, so it ends in time whatever the circuit's process does.

  alias Brama.ConnectionManager
  alias Brama.Admission.{Gate, Readiness}
  alias Brama.Base.{Clock, Name, Settings, Stalls}
  alias Brama.Session.Runtime

  # `receive` has a limit for its timeout. In milliseconds.
  @max_sleep 3_600_000

  @type result :: :ok | {:error, :timeout | :closed}

  @spec ready_in(Name.t()) :: non_neg_integer()
  def ready_in(name), do: left(Gate.lookup(name))

  @spec wait(Name.t(), timeout()) :: result()
  def wait(name, :infinity), do: wait_until(name, nil)

  def wait(name, timeout) when is_integer(timeout) and timeout >= 0,
    do: wait_until(name, Clock.deadline(timeout))

  def wait(_name, timeout),
    do: raise(ArgumentError, "timeout must be milliseconds or :infinity, not #{inspect(timeout)}")

  defp left(%Gate{readiness: readiness, epoch: {_, _, breaker}} = gate) when readiness != nil do
    # After a pause of the VM, a call waits for a new view.
    if breaker == nil and gate.pause != Stalls.last_pause(),
      do: 0,
      else: Readiness.left(readiness)
  end

  defp left(_gate), do: 0

  defp wait_until(name, until) do
    gate = Gate.lookup(name)
    pause = left(gate)

    cond do
      pause == 0 -> :ok
      Clock.passed?(until) -> {:error, :timeout}
      # A number is smaller than `nil`.
      true -> resume(sleep(gate, Enum.min([pause, Clock.left(until), @max_sleep])), name, until)
    end
  end

  defp resume(:changed, name, until), do: wait_until(name, until)
  defp resume(:closed, _name, _until), do: {:error, :closed}

  # The gate of a circuit that has crashed stays until its restart, for which `whereis` waits.
  defp resume(:down, name, until) do
    ConnectionManager.whereis(name)
  catch
    :exit, _application_has_stopped -> {:error, :closed}
  else
    _pid -> wait_until(name, until)
  end

  defp sleep(%Gate{pid: pid} = gate, duration) do
    address = :erlang.monitor(:process, pid, alias: :demonitor)
    send(pid, {:add_waiter, self(), address, gate.readiness})
    # A close that this does not find comes after that message, and so finds the waiter.
    closed? = not (Settings.get().standalone or Runtime.running?())

    why =
      receive do
        {^address, why} -> why
        {:DOWN, ^address, _, _, _} -> :down
      after
        if(closed?, do: 0, else: duration) ->
          send(pid, {:remove_waiter, address})
          if closed?, do: :closed, else: :changed
      end

    Process.demonitor(address, [:flush])

    receive do
      {^address, later} -> later
    after
      0 -> why
    end
  end
end
