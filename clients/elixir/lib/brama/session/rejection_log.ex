defmodule Brama.Session.RejectionLog do
  @moduledoc false
  # Logs when this VM starts and stops rejecting the calls of a circuit, at a bounded rate.
  #
  # `circuits` has those that reject calls, or have done so a moment ago, by their processes. `why`
  # is `nil` while a circuit admits all calls. `logged` is `:named` or `:counted` while the log says
  # that it rejects calls. `begun` and `ended` count the changes of this period without a line.
  use GenServer

  alias Brama.Log
  alias Brama.Base.Clock

  # The registered name is public, so it does not follow the module's name.
  @name Brama.RejectionLog

  # A circuit has one pair of lines in this time, and the VM has `@max_lines`.
  @period 10_000
  @max_lines 20

  defstruct circuits: %{}, lines_left: @max_lines, begun: 0, ended: 0, timer: nil

  @spec start_link(term()) :: GenServer.on_start()
  def start_link(_), do: GenServer.start_link(__MODULE__, %__MODULE__{}, name: @name)

  @doc "The calling circuit has begun to reject calls."
  @spec rejects(String.t(), String.t()) :: :ok
  def rejects(name, why), do: GenServer.cast(@name, {:rejects, self(), name, why})

  @doc "The calling circuit admits all calls again. The end of its process means the same."
  @spec admits() :: :ok
  def admits, do: GenServer.cast(@name, {:admits, self()})

  @impl true
  def init(log), do: {:ok, log}

  @impl true
  def handle_cast({:rejects, pid, name, why}, log) do
    circuit =
      log.circuits[pid] ||
        %{
          name: name,
          why: nil,
          logged: nil,
          quiet_until: Clock.now(),
          monitor: Process.monitor(pid)
        }

    {:noreply, update({pid, %{circuit | why: why}}, log)}
  end

  def handle_cast({:admits, pid}, log), do: {:noreply, admit(log, pid)}

  @impl true
  def handle_info({:DOWN, _, :process, pid, _}, log), do: {:noreply, admit(log, pid)}

  def handle_info(:period, log) do
    if log.begun > 0, do: Log.write(:warning, "#{log.begun} more circuits reject calls")
    if log.ended > 0, do: Log.write(:info, "#{log.ended} more circuits admit calls again")
    {:noreply, Enum.reduce(log.circuits, %__MODULE__{}, &update/2)}
  end

  def handle_info(_message, log), do: {:noreply, log}

  defp admit(%{circuits: circuits} = log, pid) when is_map_key(circuits, pid),
    do: update({pid, %{circuits[pid] | why: nil}}, log)

  defp admit(log, _pid), do: log

  defp update({pid, circuit}, log) do
    {circuit, log} = write(circuit, log)

    cond do
      circuit.why && circuit.logged && Clock.passed?(circuit.quiet_until) ->
        put_in(log.circuits[pid], circuit)

      !circuit.why && !circuit.logged && Clock.passed?(circuit.quiet_until) ->
        Process.demonitor(circuit.monitor, [:flush])
        %{log | circuits: Map.delete(log.circuits, pid)}

      true ->
        begin_period(put_in(log.circuits[pid], circuit))
    end
  end

  defp write(%{why: why, logged: nil} = circuit, log) when why != nil do
    next = %{circuit | quiet_until: Clock.deadline(@period)}

    cond do
      not Clock.passed?(circuit.quiet_until) ->
        {circuit, log}

      log.lines_left > 0 ->
        Log.write(:warning, "the circuit #{circuit.name} rejects calls #{why}")
        {%{next | logged: :named}, %{log | lines_left: log.lines_left - 1}}

      true ->
        {%{next | logged: :counted}, %{log | begun: log.begun + 1}}
    end
  end

  # The end of a named circuit waits for a free line, or its last one would be "rejects calls".
  defp write(%{why: nil, logged: :named} = circuit, %{lines_left: lines_left} = log)
       when lines_left > 0 do
    Log.write(:info, "the circuit #{circuit.name} admits calls again")
    {%{circuit | logged: nil}, begin_period(%{log | lines_left: lines_left - 1})}
  end

  defp write(%{why: nil, logged: :counted} = circuit, log),
    do: {%{circuit | logged: nil}, begin_period(%{log | ended: log.ended + 1})}

  defp write(circuit, log), do: {circuit, log}

  defp begin_period(log),
    do: %{log | timer: log.timer || Process.send_after(self(), :period, @period)}
end
