defmodule Brama.Admission.Callers do
  @moduledoc false
  # Tells the circuits of processes that exit during `Brama.call/3`, and which calls run around one.
  #
  # A process asks once to be monitored, and then keeps its running calls in a table. So a call
  # sends no message. The circuit itself monitors probes and timed calls, so these are here only if
  # they have a place.
  use GenServer

  alias Brama.Permit
  alias Brama.Admission.Load

  # The registered name is public, so it does not follow the module's name.
  @name Brama.Callers

  @typedoc "A call with the process of its circuit."
  @type running :: {pid(), Permit.t()}

  @spec create_table() :: :ets.table()
  def create_table, do: :ets.new(__MODULE__, [:named_table, :public, write_concurrency: true])

  @spec start_link(term()) :: GenServer.on_start()
  def start_link(_), do: GenServer.start_link(__MODULE__, nil, name: @name)

  @doc "Notes a call of this process. Returns the calls around it, for `leave/1`."
  @spec enter(Permit.t()) :: [running()]
  def enter(permit) do
    server = Process.whereis(@name)

    {starter, outer} =
      case Process.get(__MODULE__) do
        {^server, starter, outer} ->
          {starter, outer}

        _ ->
          if server, do: send(server, {:monitor, self()})
          {starter(), []}
      end

    own =
      if permit.monitor && !permit.place,
        do: [],
        else: [{permit.gate.pid, %{permit | gate: nil}}]

    put(server, starter, own ++ outer)
    outer
  end

  @spec leave([running()]) :: term()
  def leave(outer) do
    {server, starter, _} = Process.get(__MODULE__, {nil, nil, []})
    put(server, starter, outer)
  end

  @doc "This process, and those for which it is a task."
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

  @doc "Notes the permit of `available?`, or `nil`, so that an exit frees its place."
  @spec hold(Brama.Base.Name.t(), Permit.t() | nil) :: term()
  def hold(name, permit) do
    held = Process.get(:brama_held, %{})
    held = if permit, do: Map.put(held, name, permit), else: Map.delete(held, name)
    :ets.insert(__MODULE__, {{:held, self()}, held})
    if !Process.put(:brama_held, held), do: send({@name, node()}, {:monitor, self()})
  end

  @doc "The process that waits for this task, or else the one that has spawned this process."
  @spec starter() :: pid() | nil
  def starter do
    List.first(Process.get(:"$callers", [])) ||
      with {:parent, pid} <- Process.info(self(), :parent), do: if(is_pid(pid), do: pid)
  rescue
    # Before OTP 25, a process does not know its parent.
    ArgumentError -> nil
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

  @impl true
  def init(nil) do
    # A monitor that comes after the exit cannot tell its reason.
    Process.flag(:priority, :high)
    for {pid, _, _} <- :ets.tab2list(__MODULE__), do: Process.monitor(pid)
    for {{:held, pid}, _} <- :ets.tab2list(__MODULE__), do: Process.monitor(pid)
    {:ok, nil}
  end

  @impl true
  def handle_info({:monitor, pid}, nil) do
    Process.monitor(pid)
    {:noreply, nil}
  end

  def handle_info({:DOWN, _, :process, pid, reason}, nil) do
    for {_, held} <- :ets.take(__MODULE__, {:held, pid}),
        {_name, permit} <- held,
        do: Load.finish(permit, nil)

    for {_, starter, calls} <- :ets.take(__MODULE__, pid),
        {circuit, %{monitor: nil} = permit} <- calls,
        do:
          send(circuit, {:abandoned, permit, Brama.Outcome.Failure.of_exit(reason, pid, starter)})

    Brama.Admission.SlotOwner.forget(pid)
    {:noreply, nil}
  end
end
