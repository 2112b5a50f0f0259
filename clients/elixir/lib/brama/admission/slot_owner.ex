defmodule Brama.Admission.SlotOwner do
  @moduledoc false
  # Finds the outer call whose slot an inner call shares: its *slot owner*.
  #
  # Guarded calls can be nested, as when a guarded function uses a guarded HTTP client of the same
  # circuit. The nested call is an *inner call*, and the call around it is its *outer call*. An
  # adaptive circuit can limit how many calls run at a time, and each running call takes one *slot*.
  # With a limit of 1, the outer call would take the only slot, and then fail because its inner call
  # is rejected. So an inner call shares the slot of its outer call.
  #
  # An outer call can last for hours, as a batch job does, and its inner calls must not escape the
  # limit for so long. So the sharing ends after 3 failed inner calls. While the circuit has
  # *stopped* the fleet (it rejects nearly all calls, because the dependency is down), one failed
  # inner call ends it. The sharing also ends when the circuit's *generation* changes. That is a
  # number which the cluster raises at each change of the state, and at each stop.
  #
  # The ETS table has a row for each failed inner call, so that successes write nothing. The rows of
  # a slot owner that has ended are removed with the next failure in its process, or with that
  # process.
  #
  # See "Limit" in docs/internals/protocol.md.

  alias Brama.Admission.{Callers, Gate, Load}

  @typedoc """
  A slot owner: the process of the call, the process of its circuit, and the call's start.
  """
  @type t :: {pid(), pid(), integer()}

  @max_failures 3

  @spec create_table() :: :ets.table()
  def create_table,
    do: :ets.new(__MODULE__, [:named_table, :public, :duplicate_bag, read_concurrency: true])

  @doc """
  The innermost running call that still shares its slot, or `nil`. The *gate* is the state that the
  circuit publishes in ETS. The pids are the calling process, the process that has started it as a
  `Task`, and so on. A call's *permit* is the struct that records its admission, and the `epoch` in
  it has its generation.
  """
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

  @doc "An inner call of this slot owner has failed."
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
