defmodule Brama.Admission.SlotOwner do
  @moduledoc false
  # Finds the guarded call inside which a nested call of the same circuit runs: its *slot owner*.
  # The two share one slot of the concurrency limit, so that an admitted call is not rejected
  # halfway. See "Limit" in docs/internals/protocol.md.
  #
  # An outer call can last for hours, and its inner calls must not escape the limit for so long. So
  # failed inner calls end the sharing, and so does a new generation. The ETS table has a row for
  # each such failure, so that successes write nothing.

  alias Brama.Admission.{Callers, Gate, Load}

  @typedoc "The process of the call, the process of its circuit, and the call's start."
  @type t :: {pid(), pid(), integer()}

  @max_failures 3

  @spec create_table() :: :ets.table()
  def create_table,
    do: :ets.new(__MODULE__, [:named_table, :public, :duplicate_bag, read_concurrency: true])

  @doc "The innermost running call in this lineage that still shares its slot, or `nil`."
  @spec find(Gate.t(), [pid()]) :: t() | nil
  def find(_gate, []), do: nil
  def find(gate, [pid | rest]), do: among(Callers.calls_of(pid), pid, gate) || find(gate, rest)

  defp among([], _pid, _gate), do: nil

  defp among([{circuit, permit} | outer], pid, %{epoch: {cluster, generation, _}} = gate) do
    slot_owner = {pid, circuit, permit.started}

    if circuit == gate.pid and Load.own_slot?(permit) and
         match?({^cluster, ^generation, _}, permit.epoch) and
         failures(slot_owner) < if(gate.down, do: 1, else: @max_failures),
       do: slot_owner,
       else: among(outer, pid, gate)
  end

  @spec count_failure(t()) :: term()
  def count_failure({pid, _, _} = slot_owner) do
    if failures(slot_owner) < @max_failures, do: :ets.insert(__MODULE__, slot_owner)

    # Remove the rows of this process's calls that have ended. The running calls are read after the
    # insert, so the new row is removed if the process has exited meanwhile. They are also read
    # after the rows, so the row of a call that begins meanwhile is not removed.
    rows = :ets.lookup(__MODULE__, pid)
    running = for {circuit, permit} <- Callers.calls_of(pid), do: {pid, circuit, permit.started}
    for row <- rows, row not in running, do: :ets.delete_object(__MODULE__, row)
  end

  @doc "The process has exited, and `Brama.Admission.Callers` has dropped its calls."
  @spec forget(pid()) :: true
  def forget(pid), do: :ets.delete(__MODULE__, pid)

  defp failures({pid, _, _} = slot_owner),
    do: Enum.count(:ets.lookup(__MODULE__, pid), &(&1 == slot_owner))
end
