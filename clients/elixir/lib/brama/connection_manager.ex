defmodule Brama.ConnectionManager do
  @moduledoc """
  Has the defaults of this VM, starts and restarts its circuits, and removes idle ones.

  Its public functions are those of `Brama`.
  """
  use GenServer

  alias Brama.{Log, Policy, Status}
  alias Brama.Admission.{Backup, Callers, Gate}
  alias Brama.Admission.Recorder.Repeats
  alias Brama.Base.{CallOptions, Clock, Name, Settings}
  alias Brama.Session.Circuit

  @cleanup %{cleanup_interval: 10_000, inactive_threshold: 86_400_000}
  # Above this number of circuits, the VM forgets those that were idle for longest, in steps.
  @max_circuits 10_000
  @step 1_000
  # What the defaults have beside a policy.
  @further [:follow_deployment | Map.keys(@cleanup)]

  defdelegate register(identifier, opts \\ []), to: Brama
  defdelegate unregister(identifier, opts \\ []), to: Brama
  defdelegate available?(identifier, opts \\ []), to: Brama
  defdelegate success(identifier, opts \\ []), to: Brama
  defdelegate failure(identifier, opts \\ []), to: Brama
  defdelegate status(identifier, opts \\ []), to: Brama
  defdelegate configure(identifier \\ nil, opts), to: Brama
  defdelegate open_circuit!(identifier, opts \\ []), to: Brama
  defdelegate close_circuit!(identifier, opts \\ []), to: Brama
  defdelegate reset_circuit!(identifier, opts \\ []), to: Brama

  # The table keeps the defaults over a restart of the process.
  @doc false
  @spec create_table() :: true
  def create_table, do: :ets.insert(:ets.new(__MODULE__, [:named_table, :public]), defaults: nil)

  @doc false
  @spec start_link(term()) :: GenServer.on_start()
  def start_link(_), do: GenServer.start_link(__MODULE__, nil, name: __MODULE__)

  @doc false
  @spec start_circuit(Brama.id(), keyword(), :register | :call) ::
          {:started | :running, pid(), Backup.t()} | {:error, Brama.Error.t()}
  def start_circuit(identifier, opts, by) do
    {scope, _} = name = Name.new(identifier, opts)

    with {:ok, own} <- Policy.parse(opts, [:follow_deployment]),
         :ok <- check(name, opts, own, by) do
      options = Map.merge(call(:defaults), own)
      policy = Map.drop(options, @further)
      Policy.warn_if_ignored(policy)

      backup = %Backup{
        name: name,
        status: Status.new(identifier, scope, policy, opts[:metadata] || %{}),
        policy: policy,
        follows:
          Map.get(options, :follow_deployment, if(follows_by_default?(opts), do: :by_default)),
        options:
          CallOptions.merge(Settings.get().call_options, if(by == :register, do: opts, else: [])),
        declared: by == :register
      }

      {how, pid} = call({:start, backup})
      {how, pid, backup}
    end
  end

  # Only a stated service does, because programs share the default name.
  @doc false
  @spec follows_by_default?(keyword()) :: boolean()
  def follows_by_default?(opts),
    do: Policy.given?(opts) and Settings.get().names_service

  # A guarded call does not fail for what this finds. Nothing fails for the options of calls,
  # because Brama 1.1.0 from Hex ignores them.
  defp check(name, opts, policy, by) do
    result = Policy.check(opts, policy)

    for {:error, error} <- [result, CallOptions.check(opts)],
        do: Log.warning("#{Name.describe(name)}: #{error.message}")

    if by == :register, do: result, else: :ok
  end

  # Unlike `Gate.lookup/1`, this function waits for the starts and cleanups that have begun.
  @doc false
  @spec whereis(Name.t()) :: pid() | nil
  def whereis(name), do: call({:whereis, name})

  @doc false
  @spec put_defaults(keyword()) :: :ok | {:error, Brama.Error.t()}
  def put_defaults(opts) do
    with {:ok, changes} <- Policy.parse(opts, @further),
         :ok <- Policy.check(opts, changes),
         do: call({:merge, changes})
  end

  @doc false
  @spec reset_defaults() :: :ok
  def reset_defaults, do: call({:replace, configured!()})

  defp call(request), do: GenServer.call(__MODULE__, request, :infinity)

  @impl true
  def init(nil) do
    for {name, pid} <- Gate.circuits(), do: monitor(name, pid)

    {:ok,
     schedule(%{
       config: :ets.lookup_element(__MODULE__, :defaults, 2) || configured!(),
       timer: nil,
       starts: 0
     })}
  end

  @impl true
  def handle_call(:defaults, _from, state), do: {:reply, state.config, state}
  def handle_call({:whereis, name}, _from, state), do: {:reply, running(name), state}

  def handle_call({:start, backup}, _from, state) do
    case running(backup.name) do
      nil ->
        if rem(state.starts, @step) == 0, do: forget_idle(Gate.size() + @step - @max_circuits)
        {:reply, {:started, start(backup)}, %{state | starts: state.starts + 1}}

      pid ->
        {:reply, {:running, pid}, state}
    end
  end

  def handle_call({:merge, changes}, from, state),
    do: handle_call({:replace, Map.merge(state.config, changes)}, from, state)

  def handle_call({:replace, config}, _from, state) do
    :ets.insert(__MODULE__, defaults: config)
    {:reply, :ok, schedule(%{state | config: config})}
  end

  @impl true
  def handle_info(:cleanup, state) do
    threshold = state.config.inactive_threshold

    for {pid, since, waiting?} <- Gate.activity(),
        waiting? or Clock.passed?(since && since + threshold),
        do: send(pid, {:cleanup, threshold})

    {:noreply, schedule(state)}
  end

  def handle_info({{:down, name}, _, :process, pid, _}, state) do
    Repeats.forget(pid)
    running(name)
    {:noreply, state}
  end

  defp forget_idle(count) when count > 0 do
    busy = Callers.running()
    idle = for {pid, since, false} <- Gate.activity(), since && !busy[pid], do: {since, pid}
    for {since, pid} <- Enum.take(Enum.sort(idle), count), do: send(pid, {:forget, since})
  end

  defp forget_idle(_count), do: []

  # The gate of a circuit that has crashed stays, so callers keep its last decision meanwhile.
  defp running(name) do
    with %Gate{pid: pid} <- Gate.lookup(name) do
      cond do
        Process.alive?(pid) ->
          pid

        backup = Backup.get(name) ->
          start(backup)

        true ->
          Gate.delete(name)
          nil
      end
    end
  end

  defp start(backup) do
    {:ok, pid} = DynamicSupervisor.start_child(Brama.Circuits, {Circuit, backup})
    monitor(backup.name, pid)
    pid
  end

  defp monitor(name, pid), do: :erlang.monitor(:process, pid, tag: {:down, name})

  defp schedule(state) do
    if state.timer, do: Process.cancel_timer(state.timer)
    %{state | timer: Process.send_after(self(), :cleanup, state.config.cleanup_interval)}
  end

  defp configured! do
    case Policy.parse(Application.get_all_env(:brama), @further) do
      {:ok, config} -> Map.merge(@cleanup, config)
      {:error, error} -> raise error
    end
  end
end
