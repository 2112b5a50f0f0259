defmodule Brama.Admission.Callers do
  @moduledoc false
  # Records which guarded calls run in each process. So an inner call finds its outer call, and the
  # call of a killed process gets its end.
  #
  # The calls of a process are in its dictionary, and in an ETS table that outlasts it. Only its
  # first call sends a message, which asks for a monitor. A call that the circuit's process monitors
  # is recorded only if it has a slot.

  alias Brama.Permit

  # The registered name is public, so it does not follow the module's name.
  @monitor Brama.Callers

  @typedoc "The process of a circuit, and the permit of a running call of that circuit."
  @type running :: {pid(), Permit.t()}

  @spec create_table() :: :ets.table()
  def create_table, do: :ets.new(__MODULE__, [:named_table, :public, write_concurrency: true])

  @doc "The name of the process that gets `{:monitor, pid}` from each caller."
  @spec monitor_name() :: atom()
  def monitor_name, do: @monitor

  @doc "Notes a call of this process. Returns the calls around it, for `leave/1`."
  @spec enter(Permit.t()) :: [running()]
  def enter(permit) do
    server = Process.whereis(@monitor)

    {starter, outer} =
      case Process.get(__MODULE__) do
        {^server, starter, outer} ->
          {starter, outer}

        _ ->
          if server, do: send(server, {:monitor, self()})
          {starter(), []}
      end

    own =
      if permit.monitor && !permit.slot,
        do: [],
        else: [{permit.gate.pid, %{permit | gate: nil}}]

    put(server, starter, own ++ outer)
    outer
  end

  @doc "Ends the innermost call of this process. Takes the result of its `enter/1`."
  @spec leave([running()]) :: term()
  def leave(outer) do
    {server, starter, _} = Process.get(__MODULE__, {nil, nil, []})
    put(server, starter, outer)
  end

  @doc "This process, then the process that has started it as a `Task`, and so on."
  @spec lineage() :: [pid()]
  def lineage, do: [self() | Process.get(:"$callers", [])]

  @doc "The running calls of a process, the innermost first."
  @spec calls_of(pid()) :: [running()]
  def calls_of(pid) when pid == self(), do: elem(Process.get(__MODULE__, {nil, nil, []}), 2)

  def calls_of(pid) do
    for {_, _, calls} <- :ets.lookup(__MODULE__, pid), call <- calls, do: call
  rescue
    # The application has stopped.
    ArgumentError -> []
  end

  @doc "Holds a slot from `Brama.available?/2` until the call begins. `nil` ends that."
  @spec hold(Brama.Base.Name.t(), Permit.t() | nil) :: term()
  def hold(name, permit) do
    held = Process.get(:brama_held, %{})
    held = if permit, do: Map.put(held, name, permit), else: Map.delete(held, name)
    :ets.insert(__MODULE__, {{:held, self()}, held})
    if !Process.put(:brama_held, held), do: send({@monitor, node()}, {:monitor, self()})
  end

  @doc "The process that has started this one as a `Task`, or else the one that has spawned it."
  @spec starter() :: pid() | nil
  def starter do
    List.first(Process.get(:"$callers", [])) ||
      with {:parent, pid} <- Process.info(self(), :parent), do: if(is_pid(pid), do: pid)
  end

  @doc "The processes that have running calls, or hold a permit of `available?`."
  @spec all() :: [pid()]
  def all do
    rows = :ets.tab2list(__MODULE__)
    for({pid, _, _} <- rows, do: pid) ++ for({{:held, pid}, _} <- rows, do: pid)
  end

  @doc "The processes of the circuits that have running calls."
  @spec circuits() :: MapSet.t(pid())
  def circuits do
    for {_, _, calls} <- :ets.tab2list(__MODULE__),
        {circuit, _} <- calls,
        into: MapSet.new(),
        do: circuit
  end

  @doc "Removes the permits that a process holds from `available?`, and returns them."
  @spec take_held(pid()) :: [Permit.t()]
  def take_held(pid),
    do: for({_, held} <- :ets.take(__MODULE__, {:held, pid}), {_name, permit} <- held, do: permit)

  @doc "Removes the running calls of a process, and returns each with the starter of that process."
  @spec take_calls(pid()) :: [{pid() | nil, running()}]
  def take_calls(pid) do
    for {_, starter, calls} <- :ets.take(__MODULE__, pid), call <- calls, do: {starter, call}
  end

  defp put(server, starter, calls) do
    Process.put(__MODULE__, {server, starter, calls})

    if calls == [],
      do: :ets.delete(__MODULE__, self()),
      else: :ets.insert(__MODULE__, {self(), starter, calls})
  rescue
    # The application has stopped during the call.
    ArgumentError -> true
  end
end
