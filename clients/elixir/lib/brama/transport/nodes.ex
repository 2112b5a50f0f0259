defmodule Brama.Transport.Nodes do
  @moduledoc false
  # The nodes behind the endpoints: one for each address of a name. Also knows when all are down.
  #
  # It resolves the names at the start, after failed attempts, and regularly.
  use GenServer

  alias Brama.Base.{Clock, Settings}

  # The registered name is public, so it does not follow the module's name.
  @name Brama.Cluster.Nodes

  @typedoc "`address` is `nil` if the name has none."
  @type t :: %{
          scheme: String.t(),
          host: String.t(),
          port: :inet.port_number(),
          address: :inet.ip_address() | nil
        }

  @lookup_timeout 2_000
  @shortest_interval 1_000
  @longest_interval 30_000

  @spec create_table() :: true
  def create_table do
    :ets.new(__MODULE__, [:named_table, :public, read_concurrency: true])

    # `node` is the number of the node in use, and `stream_node` that of a node with a live stream.
    # The nodes are `down` if each is among those whose last attempt has `failed`.
    put(nodes: nil, node: 0, stream_node: nil, failed: [], down: false, last_error: nil)

    # Each timeout gets `extra_wait` milliseconds in addition. That is 0 unless the node is busy.
    put(extra_wait: 0)
  end

  @spec put(keyword()) :: true
  def put(entries), do: :ets.insert(__MODULE__, entries)

  @spec get(atom()) :: term()
  def get(key), do: :ets.lookup_element(__MODULE__, key, 2)

  @doc "The process calls `on_down` each time that all nodes have begun to refuse connections."
  @spec start_link((-> term())) :: GenServer.on_start()
  def start_link(on_down), do: GenServer.start_link(__MODULE__, on_down, name: @name)

  @doc "Nodes are numbered without end: after the last one comes the first."
  @spec at(non_neg_integer(), integer()) :: t()
  def at(number, until) do
    nodes = get(:nodes) || first_nodes(until)
    Enum.at(nodes, rem(number, length(nodes)))
  end

  @spec count() :: pos_integer()
  def count, do: length(get(:nodes) || Settings.get().endpoints)

  @doc """
  Notes that an attempt waits for the node. Its silence begins again with the first request,
  because the VM can have loaded code while it connected.
  """
  @spec await(t(), :connection | :answer) :: term()
  def await(node, what) do
    known = for {_, _, awaited} <- :ets.lookup(__MODULE__, {:silent, node}), do: awaited

    if known not in [[what], [:answer]],
      do: :ets.insert(__MODULE__, {{:silent, node}, Clock.now(), what})
  end

  @doc "Since when the node with this number is asked and has answered nothing, or `nil`."
  @spec silent_since(non_neg_integer()) :: integer() | nil
  def silent_since(number) do
    node = Enum.at(get(:nodes) || [], number)
    List.first(for {_, since, _} <- :ets.lookup(__MODULE__, {:silent, node}), do: since)
  end

  @doc "Notes how an attempt has ended. `:failed` is for a refused or lost connection."
  @spec note(t(), :answered | :silent | :failed) :: :ok
  def note(node, result) do
    if result != :silent, do: :ets.delete(__MODULE__, {:silent, node})

    if result != :answered or get(:failed) != [],
      do: GenServer.cast(@name, {:note, node, result})

    if result == :answered and get(:down), do: put(down: false)
    :ok
  end

  @doc "Forgets the failed attempts, so that the nodes are down only after another round."
  @spec retry() :: term()
  def retry, do: put(failed: [], down: false)

  defp first_nodes(until) do
    GenServer.call(@name, :nodes, Clock.left(until))
  catch
    :exit, _ -> Enum.map(Settings.get().endpoints, &node_of(&1, nil))
  end

  # `lookup` is the task that resolves the names. `resolved_at` is when the last one has ended.
  @impl true
  def init(on_down),
    do:
      {:ok, resolve(%{on_down: on_down, lookup: nil, resolved_at: nil, timer: nil, waiting: []})}

  @impl true
  def handle_call(:nodes, from, state) do
    case get(:nodes) do
      nil -> {:noreply, %{state | waiting: [from | state.waiting]}}
      nodes -> {:reply, nodes, state}
    end
  end

  @impl true
  def handle_cast({:note, node, result}, state) do
    others = List.delete(get(:failed), node)
    put_failed(state, if(result == :failed, do: [node | others], else: others))
    due? = state.lookup == nil and Clock.passed?(state.resolved_at + @shortest_interval)
    {:noreply, if(result != :answered and due?, do: resolve(state), else: state)}
  end

  @impl true
  def handle_info({ref, found}, %{lookup: %Task{ref: ref}} = state) do
    Process.demonitor(ref, [:flush])
    old = get(:nodes) || []
    nodes = Settings.get().endpoints |> Enum.flat_map(&nodes_of(&1, found, old)) |> Enum.uniq()
    # Nodes keep their numbers if they can. Many hosts have an IPv6 address without a route.
    new = Enum.sort_by(nodes -- old, &(&1.address == nil or tuple_size(&1.address) == 8))
    nodes = Enum.filter(old, &(&1 in nodes)) ++ new
    put(nodes: nodes)
    for node <- old -- nodes, do: :ets.delete(__MODULE__, {:silent, node})
    put_failed(state, get(:failed))
    Enum.each(state.waiting, &GenServer.reply(&1, nodes))
    timer = Process.send_after(self(), :resolve, @longest_interval)
    {:noreply, %{state | lookup: nil, resolved_at: Clock.now(), timer: timer, waiting: []}}
  end

  def handle_info(:resolve, %{lookup: nil} = state), do: {:noreply, resolve(state)}
  def handle_info(_message, state), do: {:noreply, state}

  defp put_failed(state, failed) do
    nodes = get(:nodes) || []
    down? = nodes != [] and nodes -- failed == []
    changed? = down? != get(:down)
    put(failed: Enum.filter(failed, &(&1 in nodes)), down: down?)
    if down? and changed?, do: state.on_down.()
  end

  defp resolve(state) do
    if state.timer, do: Process.cancel_timer(state.timer)
    hosts = Enum.uniq(for endpoint <- Settings.get().endpoints, do: endpoint.host)
    %{state | lookup: Task.async(fn -> look_up(hosts) end)}
  end

  defp look_up(hosts) do
    queries = for host <- hosts, family <- [:inet, :inet6], do: {host, family}

    queries
    |> Task.async_stream(&addresses/1, max_concurrency: length(queries), timeout: :infinity)
    |> Enum.flat_map(fn {:ok, found} -> found end)
  end

  defp addresses({host, family}) do
    name = to_charlist(host)

    with {:error, _} <- :inet.parse_address(name),
         {:ok, [_ | _] = addresses} <- :inet.getaddrs(name, family, @lookup_timeout) do
      for address <- Enum.shuffle(addresses), do: {host, address}
    else
      {:ok, address} when is_tuple(address) -> [{host, address}]
      _ -> []
    end
  end

  # A name keeps its addresses while the resolver fails.
  defp nodes_of(%{host: host, port: port} = endpoint, found, old) do
    with [] <- for({^host, address} <- found, do: node_of(endpoint, address)),
         [] <- Enum.filter(old, &match?(%{host: ^host, port: ^port}, &1)),
         do: [node_of(endpoint, nil)]
  end

  defp node_of(endpoint, address),
    do: %{scheme: endpoint.scheme, host: endpoint.host, port: endpoint.port, address: address}
end
