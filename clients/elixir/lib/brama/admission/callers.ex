defmodule Brama.Admission.Callers do
  @moduledoc false
  # Records which guarded calls run in each process. This one record lets an inner call find its
  # outer call, ends the calls of a killed process, and tells a report how many calls are waiting.
  #
  # A process has a *frame* for each depth of nesting, both in its dictionary and in an ETS table
  # that outlasts it. A frame describes a call, and has a cell of atomics for its start time. It
  # stays when the call ends, so the next call of the same kind only has to write into the cell.

  alias Brama.Permit
  alias Brama.Base.{Clock, Name}

  # The registered name is public, so it does not follow the module's name.
  @monitor Brama.Callers
  # The dictionary's key for the permits that a process holds from `Brama.available?/2`.
  @held :brama_held

  # The indexes of a cell: the start of the running call, and that start plus the number of its
  # failed inner calls. So a new call begins without failures, and need not reset them.
  @started 1
  @failures 2
  # These values stand in place of a start. With `@evicted`, the table no longer has the frames.
  @idle 0
  @evicted 1
  # So many failed inner calls end the sharing of a slot.
  @max_failures 3

  @typedoc "The cell of a running call, and its start."
  @type running :: {:atomics.atomics_ref(), integer()}

  @spec create_table() :: :ets.table()
  def create_table, do: :ets.new(__MODULE__, [:named_table, :public, write_concurrency: true])

  @doc "The name of the process that gets `{:monitor, pid}` from each caller."
  @spec monitor_name() :: atom()
  def monitor_name, do: @monitor

  @doc "Notes a call of this process. Returns its cell, for `leave/1`."
  @spec enter(Permit.t()) :: :atomics.atomics_ref()
  def enter(%{gate: %{pid: circuit}, epoch: epoch, slot: slot, started: started} = permit) do
    %{monitor: monitor, slot_owner: owner, options: options, sibling: sibling?} = permit
    waited = Clock.to_ms(started) - permit.asked_at
    call = {circuit, monitor, epoch, slot, {owner, options, sibling?, waited}}

    case Process.get(__MODULE__) do
      {_, _, [{cell, ^call} | _]} -> start(cell, started) || enter(call, started)
      _ -> enter(call, started)
    end
  end

  defp enter(call, started) do
    {server, starter, frames} = monitored()
    {cell, frames} = place(frames, call)
    Process.put(__MODULE__, {server, starter, frames})
    insert({self(), starter, frames})
    start(cell, started) || enter(call, started)
  end

  # Puts the call into the first frame that is not running. An evicted cell must not be used again,
  # because the eviction may be about to delete its row.
  defp place([], call), do: place([{:atomics.new(2, []), call}], call)

  defp place([{cell, _} = frame | inner], call) do
    case :atomics.get(cell, @started) do
      @idle -> {cell, [{cell, call}]}
      @evicted -> place([], call)
      _running -> with {cell, inner} <- place(inner, call), do: {cell, [frame | inner]}
    end
  end

  defp insert(row) do
    :ets.insert(__MODULE__, row)
  rescue
    # The application has stopped during the call.
    ArgumentError -> true
  end

  defp start(cell, started),
    do: if(:atomics.compare_exchange(cell, @started, @idle, started) == :ok, do: cell)

  @spec leave(:atomics.atomics_ref()) :: :ok
  def leave(cell), do: :atomics.put(cell, @started, @idle)

  defp running({cell, _call}) do
    started = :atomics.get(cell, @started)
    if started not in [@idle, @evicted], do: {cell, started}
  end

  # A monitor that has restarted knows only the processes that were in the table at that time.
  defp monitored do
    server = Process.whereis(@monitor)

    with entry when elem(entry, 0) != server <- Process.get(__MODULE__, {:none}) do
      if server, do: send(server, {:monitor, self()})
      tap({server, starter(), frames(self())}, &Process.put(__MODULE__, &1))
    end
  end

  defp frames(pid) when pid == self(), do: elem(Process.get(__MODULE__, {nil, nil, []}), 2)

  defp frames(pid) do
    :ets.lookup_element(__MODULE__, pid, 3, [])
  rescue
    # The application has stopped.
    ArgumentError -> []
  end

  @doc """
  The innermost running call in this lineage that shares its slot with a new call at this gate. See
  "Limit" in docs/internals/protocol.md.

  An outer call can last for hours, and its inner calls must not escape the limit for so long. So
  failed inner calls end the sharing, and so does a new generation.
  """
  @spec slot_owner(Brama.Admission.Gate.t(), [pid()]) :: running() | nil
  def slot_owner(_gate, []), do: nil
  def slot_owner(gate, [pid | rest]), do: sharing(frames(pid), gate) || slot_owner(gate, rest)

  defp sharing([], _gate), do: nil

  defp sharing([frame | inner], gate) do
    with {_cell, _started} = call <- running(frame) do
      {_cell, {circuit, _monitor, epoch, slot, _rest}} = frame
      {cluster, generation, _} = gate.epoch

      shares? =
        circuit == gate.pid and match?({counter, _} when counter != nil, slot) and
          match?({^cluster, ^generation, _}, epoch) and
          failures(call) < if(gate.down, do: 1, else: @max_failures)

      sharing(inner, gate) || if(shares?, do: call)
    end
  end

  @doc "Counts a failed inner call for its slot's owner, unless that has ended."
  @spec count_failure(running()) :: term()
  def count_failure({cell, started} = call) do
    if :atomics.get(cell, @started) == started,
      do: :atomics.put(cell, @failures, started + min(failures(call) + 1, @max_failures))
  end

  defp failures({cell, started}),
    do:
      with(
        count when count not in 1..@max_failures <- :atomics.get(cell, @failures) - started,
        do: 0
      )

  @doc "This process, then the process that has started it as a `Task`, and so on."
  @spec lineage() :: [pid()]
  def lineage, do: [self() | Process.get(:"$callers", [])]

  @doc "Replaces the permit that this process holds for a circuit, and returns the old one."
  @spec hold(Name.t(), Permit.t() | nil) :: Permit.t() | nil
  def hold(name, permit) do
    held = Process.get(@held, %{})
    if permit || is_map_key(held, name), do: replace_held(held, name, permit)
  end

  defp replace_held(held, name, permit) do
    {old, held} = Map.pop(held, name)
    held = if permit, do: Map.put(held, name, permit), else: held
    Process.put(@held, held)

    if needs_monitor?(old) or needs_monitor?(permit) do
      monitored()
      slots = for {_, permit} <- held, needs_monitor?(permit), do: %{permit | gate: nil}
      insert({{:held, self()}, slots})
    end

    old
  end

  # The slot must return if its holder exits, and the circuit's process would not notice that.
  defp needs_monitor?(permit), do: match?(%{slot: {_, _}, monitor: nil}, permit)

  @doc "The process that has started this one as a `Task`, or else the one that has spawned it."
  @spec starter() :: pid() | nil
  def starter do
    List.first(Process.get(:"$callers", [])) ||
      with {:parent, pid} <- Process.info(self(), :parent), do: if(is_pid(pid), do: pid)
  end

  @doc "The processes that have frames, or hold a permit of `available?`."
  @spec all() :: [pid()]
  def all,
    do: for(row <- :ets.tab2list(__MODULE__), do: with({:held, pid} <- elem(row, 0), do: pid))

  @doc """
  For each circuit with running calls: the number of those that it does not monitor itself. Evicts
  the processes without one, so that they cost nothing the next time.
  """
  @spec running() :: %{pid() => pos_integer()}
  def running do
    Enum.frequencies(
      for {_, _, [{outermost, _} | _] = frames} = row <- :ets.tab2list(__MODULE__),
          not evict(outermost, row),
          {_, {circuit, nil, _, _, _}} = frame <- frames,
          running(frame),
          do: circuit
    )
  end

  defp evict(cell, row) do
    :atomics.compare_exchange(cell, @started, @idle, @evicted) in [:ok, @evicted] and
      :ets.delete_object(__MODULE__, row)
  end

  @doc "Removes the permits that a process holds from `available?`, and returns those with a slot."
  @spec take_held(pid()) :: [Permit.t()]
  def take_held(pid), do: Enum.flat_map(:ets.take(__MODULE__, {:held, pid}), &elem(&1, 1))

  @doc """
  Removes the running calls of a process. Returns the starter of that process, the circuit and the
  permit for each call that the circuit does not monitor itself.
  """
  @spec take_calls(pid()) :: [{pid() | nil, pid(), Permit.t()}]
  def take_calls(pid) do
    for {_, starter, frames} <- :ets.take(__MODULE__, pid),
        {_, {circuit, nil, epoch, slot, {owner, options, sibling?, waited}}} = frame <-
          Enum.reverse(frames),
        {_cell, started} <- [running(frame)] do
      permit = %Permit{epoch: epoch, slot: slot, slot_owner: owner, options: options}
      asked_at = Clock.to_ms(started) - waited
      {starter, circuit, %{permit | sibling: sibling?, started: started, asked_at: asked_at}}
    end
  end
end
