defmodule Brama.Session.NodeSearch do
  @moduledoc false
  # Asks further nodes for views, while no stream works and the node in use is silent or has no
  # quorum. Its requests only read, so a node without a quorum answers at once, and tells its modes.
  use GenServer

  alias Brama.Admission.Gate
  alias Brama.Base.{Clock, Name, Settings, Stalls}
  alias Brama.Session.{Cluster, Reporter, Requester, Watcher}
  alias Brama.Transport.{HTTP, Nodes, Requests}

  # The registered name is public, so it does not follow the module's name.
  @name Brama.Cluster.Scout

  # A node is silent after a third of a call's wait, within these limits.
  @min_silence 25
  @max_silence 250
  # Each node is asked about a circuit about once in this time.
  @interval 1_000
  @circuits_per_request 1_000

  # `inquiries` are by the number of the node. Each has the `task` that runs `since` some time, and
  # the circuits for which the node has answered or failed: those are `covered`.
  # Until `urgent_until`, calls can be waiting for views.
  # A search has `moved` at most once, or slow nodes would take the stream from each other.
  defstruct [:urgent_until, :timer, moved: false, inquiries: %{}, silence: @max_silence]

  @spec start_link(term()) :: GenServer.on_start()
  def start_link(_), do: GenServer.start_link(__MODULE__, nil, name: @name)

  @doc "A view is needed within so many milliseconds."
  @spec need_view_within(non_neg_integer()) :: :ok
  def need_view_within(wait), do: GenServer.cast(@name, {:need_view_within, wait})

  @doc "The node with this number has said that it has no quorum."
  @spec no_quorum(non_neg_integer()) :: :ok
  def no_quorum(node), do: GenServer.cast(@name, {:no_quorum, node})

  @doc "The streams have begun or ceased to work, or the VM has gone offline."
  @spec review() :: :ok
  def review, do: GenServer.cast(@name, :review)

  @doc "Whether a node without a quorum would tell the mode of a new circuit."
  @spec can_learn_modes?() :: boolean()
  def can_learn_modes?, do: Cluster.get(:without_quorum) != [] and Process.whereis(@name) != nil

  @impl true
  def init(nil), do: {:ok, %__MODULE__{}}

  @impl true
  def handle_cast({:need_view_within, wait}, state) do
    longest = if urgent?(state), do: state.silence, else: @max_silence
    silence = wait |> div(3) |> min(longest) |> max(@min_silence)
    until = Clock.deadline(max(Settings.get().acquire_timeout, @interval))
    {:noreply, plan_in(%{state | silence: silence, urgent_until: until}, 0)}
  end

  def handle_cast({:no_quorum, node}, state) do
    note_quorum(rem(node, Nodes.count()), :lacks)
    {:noreply, plan_in(state, 0)}
  end

  def handle_cast(:review, state), do: {:noreply, plan_in(state, 0)}

  @impl true
  def handle_info({:timeout, timer, :plan}, %{timer: {timer, _}} = state),
    do: {:noreply, plan(%{state | timer: nil})}

  def handle_info({ref, {node, pids, result}}, state) when is_reference(ref) do
    Process.demonitor(ref, [:flush])
    %{covered: covered} = inquiry = state.inquiries[node]

    state =
      put_in(state.inquiries[node], %{inquiry | task: nil, covered: Enum.into(pids, covered)})

    note_quorum(node, result)
    state = if result == :has, do: move(state, node), else: state
    # An offline VM does not wait for nodes that have been silent for seconds.
    awaited = if Cluster.get(:offline), do: Cluster.get(:without_quorum), else: nodes()

    for pid <- pids,
        Enum.all?(awaited, &(pid in inquiry(state, &1).covered)),
        do: send(pid, :surveyed)

    {:noreply, plan_in(state, 0)}
  end

  def handle_info(_message, state), do: {:noreply, state}

  # A stalled node claims a quorum for circuits that all have modes. So only a stream clears it.
  defp note_quorum(_node, :has), do: true

  defp note_quorum(node, result) do
    others = List.delete(Cluster.get(:without_quorum), node)
    Cluster.put(without_quorum: if(result == :lacks, do: [node | others], else: others))
  end

  defp plan(state) do
    cond do
      Cluster.get(:streaming) ->
        rest(state)

      Cluster.get(:without_quorum) != [] and (urgent?(state) or Cluster.get(:offline)) ->
        nodes() |> Enum.reduce(state, &(ask(&2, &1) || &2)) |> plan_in(@max_silence)

      urgent?(state) and not state.moved ->
        watch_silence(state)

      true ->
        state
    end
  end

  # The earliest plan stays, so that a burst of calls causes few of them.
  defp plan_in(state, delay) do
    at = Clock.deadline(delay)

    case state.timer do
      {_, planned} when planned <= at -> state
      _ -> %{state | timer: {:erlang.start_timer(delay, self(), :plan), at}}
    end
  end

  defp rest(state) do
    for {_, %{task: %Task{} = task}} <- state.inquiries, do: Task.shutdown(task, :brutal_kill)
    # A registration can still wait for a node without a quorum.
    if urgent?(state) and Cluster.get(:without_quorum) != [], do: Reporter.follow_node()
    Cluster.put(without_quorum: [])
    %{state | inquiries: %{}, moved: false}
  end

  defp watch_silence(state) do
    own = node_in_use()
    starts = for {_, %{task: %Task{}, since: since}} <- state.inquiries, do: since
    since = Enum.max([Nodes.silent_since(own) || Clock.now() | starts])

    case Clock.left(since + Stalls.since(since) + state.silence) do
      0 ->
        others = for step <- tl(nodes()), do: rem(own + step, Nodes.count())
        others |> Enum.find_value(state, &ask(state, &1)) |> plan_in(state.silence)

      left ->
        plan_in(state, left)
    end
  end

  # Gives `nil` if the node is being asked, or has just been asked about all circuits.
  defp ask(state, node) do
    with %{task: nil} = inquiry <- renew(inquiry(state, node)),
         [_ | _] = circuits <- Enum.reject(Gate.circuits(), &(elem(&1, 1) in inquiry.covered)) do
      task = Task.async(fn -> {node, Enum.map(circuits, &elem(&1, 1)), read(node, circuits)} end)
      put_in(state.inquiries[node], %{inquiry | task: task, since: Clock.now()})
    else
      _ -> nil
    end
  end

  defp inquiry(state, node),
    do:
      state.inquiries[node] ||
        %{task: nil, since: nil, covered: MapSet.new(), repeat_at: Clock.now()}

  defp renew(inquiry) do
    pause = @interval + round(Nodes.get(:extra_wait) * (1 + :rand.uniform()))

    if Clock.passed?(inquiry.repeat_at),
      do: %{inquiry | covered: MapSet.new(), repeat_at: Clock.deadline(pause)},
      else: inquiry
  end

  # Hands the views to the circuits, and says whether the node has a quorum.
  defp read(node, circuits) do
    circuits
    |> Enum.chunk_every(@circuits_per_request)
    |> Enum.reduce_while(:has, fn chunk, result ->
      pids = Map.new(chunk, fn {name, pid} -> {Name.to_wire(name), pid} end)
      request = Requester.envelope(%{circuits: for({name, _} <- pids, do: %{name: name})})
      until = Clock.deadline(Requests.attempt_timeout())

      case HTTP.request(Nodes.at(node, until), "POST", "/v1/client/sync", request, until) do
        {:ok, reply} ->
          Cluster.deliver(reply, pids, :sync)
          {:cont, if(reply["has_quorum"], do: result, else: :lacks)}

        {:error, _} ->
          {:halt, :failed}
      end
    end)
  end

  # The first answer wins. Without waiting calls, a stream that is only slow keeps its time.
  defp move(state, node) do
    if not state.moved and urgent?(state) and !Cluster.get(:streaming) do
      if node != node_in_use(), do: Watcher.move(node)
      Nodes.put(node: node)
      Cluster.put(tried_node: node)
      Reporter.follow_node()
      %{state | moved: true}
    else
      state
    end
  end

  defp urgent?(state), do: Clock.left(state.urgent_until) not in [nil, 0]
  defp node_in_use, do: rem(Cluster.get(:tried_node), Nodes.count())
  defp nodes, do: Enum.to_list(0..(Nodes.count() - 1))
end
