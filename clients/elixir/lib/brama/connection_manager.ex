defmodule Brama.ConnectionManager do
  @moduledoc """
  Has the defaults of this VM, starts its circuits and removes idle ones.

  Its public functions are those of `Brama`.
  """
  use GenServer

  alias Brama.{Circuit, Name, Policy, Status}

  @cleanup %{cleanup_interval: 10_000, inactive_threshold: 86_400_000}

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

  @doc false
  @spec start_link(term()) :: GenServer.on_start()
  def start_link(_), do: GenServer.start_link(__MODULE__, nil, name: __MODULE__)

  @doc false
  @spec start_circuit(Brama.id(), keyword()) ::
          {:started | :running, pid(), Status.t(), Policy.t()} | {:error, Brama.Error.t()}
  def start_circuit(identifier, opts) do
    with {:ok, policy} <- Policy.parse(opts) do
      call({:start, Name.new(identifier, opts), identifier, policy, opts[:metadata] || %{}})
    end
  end

  # Unlike a look at the gate, this comes after starts and cleanups that have begun.
  @doc false
  @spec whereis(Name.t()) :: pid() | nil
  def whereis(name), do: call({:whereis, name})

  @doc false
  @spec put_defaults(keyword()) :: :ok | {:error, Brama.Error.t()}
  def put_defaults(opts) do
    with {:ok, changes} <- Policy.parse(opts, Map.keys(@cleanup)), do: call({:merge, changes})
  end

  @doc false
  @spec reset_defaults() :: :ok
  def reset_defaults, do: call({:replace, configured!()})

  defp call(request), do: GenServer.call(__MODULE__, request, :infinity)

  @impl true
  def init(nil), do: {:ok, schedule(%{config: configured!(), timer: nil})}

  @impl true
  def handle_call({:start, {scope, _} = name, identifier, policy, metadata}, _from, state) do
    policy = state.config |> Map.drop(Map.keys(@cleanup)) |> Map.merge(policy)
    status = Status.new(identifier, scope, policy, metadata)

    case DynamicSupervisor.start_child(Brama.Circuits, {Circuit, {name, status, policy}}) do
      {:ok, pid} -> {:reply, {:started, pid, status, policy}, state}
      {:error, {:already_started, pid}} -> {:reply, {:running, pid, status, policy}, state}
    end
  end

  def handle_call({:whereis, name}, _from, state),
    do: {:reply, GenServer.whereis({:via, Registry, {Brama.Gates, name}}), state}

  def handle_call({:merge, changes}, from, state),
    do: handle_call({:replace, Map.merge(state.config, changes)}, from, state)

  def handle_call({:replace, config}, _from, state),
    do: {:reply, :ok, schedule(%{state | config: config})}

  @impl true
  def handle_info(:cleanup, state) do
    Circuit.broadcast({:cleanup, state.config.inactive_threshold})
    {:noreply, schedule(state)}
  end

  defp schedule(state) do
    if state.timer, do: Process.cancel_timer(state.timer)
    %{state | timer: Process.send_after(self(), :cleanup, state.config.cleanup_interval)}
  end

  defp configured! do
    case Policy.parse(Application.get_all_env(:brama), Map.keys(@cleanup)) do
      {:ok, config} -> Map.merge(@cleanup, config)
      {:error, error} -> raise error
    end
  end
end
