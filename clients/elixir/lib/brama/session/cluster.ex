defmodule Brama.Session.Cluster do
  @moduledoc false
  # The cluster as this VM sees it: the processes that talk to it, the facts that they share, and
  # requests that continue on the next node.
  use Supervisor

  alias Brama.{Error, Log}
  alias Brama.Base.{Clock, Name, Settings}
  alias Brama.Session.{Circuit, Feed, NodeSearch, Reporter, Watcher}
  alias Brama.Transport.{HTTP, Lanes, Nodes, Pool}

  # The registered name is public, so it does not follow the module's name.
  @name Brama.Cluster

  @type result :: {:ok, map()} | {:error, Error.t()}

  @typedoc "What has brought a view: the answer to a report, a stream, or its replacement."
  @type source :: :sync | :watch | :poll

  @attempt_timeout 2_000
  # From this `spread_ms` on, "Fleets of thousands" in docs/internals/protocol.md applies.
  @crowded_spread 100
  @quiet_failures 6
  @sync "/v1/client/sync"

  @spec start_link(term()) :: Supervisor.on_start()
  def start_link(_), do: Supervisor.start_link(__MODULE__, nil, name: @name)

  @doc "False in a standalone VM, and after `Brama.close/1`."
  @spec running?() :: boolean()
  def running?, do: Process.whereis(@name) != nil

  @impl true
  def init(nil) do
    feed = if Settings.get().stream, do: [Feed], else: []

    Supervisor.init([Nodes, Lanes, Pool, Reporter, NodeSearch, Watcher | feed],
      strategy: :one_for_one,
      max_restarts: 100
    )
  end

  # Shared facts

  @spec create_table() :: true
  def create_table do
    :ets.new(__MODULE__, [:named_table, :public, read_concurrency: true])
    put(id: nil, offline: false, node: 0, sessions: [], report_ms: 0, max_share: 1, feed_by: nil)
    put(keep_ms: 0)
    # `patience` is what each timeout gets in addition; it is 0 unless the node is crowded. After
    # the loss of such a node, reports that can wait do so until `reconnect_at`.
    put(patience: 0, reconnect_at: Clock.now(), stream_node: nil, dropped: 0)

    # `in_flight` counts the outcomes of the batch that is on its way. `streaming` is `nil` without
    # circuits. The nodes are `down` if each is among those whose last attempt has `failed`.
    put(in_flight: 0, streaming: nil, feed_live: false, last_error: nil, defaults: nil)
    put(nodes: nil, failed: [], down: false)

    # The node of the last attempt to get a stream, and those that answer but have no quorum.
    put(tried_node: 0, without_quorum: [])
  end

  @spec put(keyword()) :: true
  def put(facts), do: :ets.insert(__MODULE__, facts)

  @spec get(atom()) :: term()
  def get(fact), do: :ets.lookup_element(__MODULE__, fact, 2)

  @spec report_interval() :: pos_integer()
  def report_interval, do: max(Settings.get().report_interval, get(:report_ms))

  @spec set_spread(non_neg_integer()) :: true
  def set_spread(spread),
    do: put(patience: if(spread >= @crowded_spread, do: 2 * spread, else: 0))

  @spec attempt_timeout() :: pos_integer()
  def attempt_timeout, do: @attempt_timeout + get(:patience)

  @doc "Counts outcomes that this VM has given up."
  @spec count_dropped(non_neg_integer()) :: integer()
  def count_dropped(count), do: :ets.update_counter(__MODULE__, :dropped, count)

  @doc "Counts and logs the batch in flight and so many further outcomes as dropped."
  @spec give_up(non_neg_integer(), String.t()) :: term()
  def give_up(further, why) do
    count = further + get(:in_flight)
    put(in_flight: 0)
    count_dropped(count)
    if count > 0, do: Log.warning("dropped #{count} outcomes: #{why}")
  end

  @spec health() :: %{
          connected: boolean(),
          dropped: non_neg_integer(),
          last_error: String.t() | nil
        }
  def health do
    live? = with nil <- get(:streaming), do: get(:feed_live)

    %{
      connected: live? and not get(:offline),
      dropped: get(:dropped),
      last_error: get(:last_error)
    }
  end

  @spec set_offline(boolean()) :: :ok
  def set_offline(offline) do
    put(offline: offline)
    Circuit.broadcast({:offline, offline})
  end

  @doc "Hands the views of a `SyncResponse` to the circuits, which are given by their wire names."
  @spec deliver(map(), %{map() => pid()}, source()) :: :ok
  def deliver(
        %{"has_quorum" => true, "header" => %{"cluster_id" => id}} = reply,
        circuits,
        source
      ) do
    if id != get(:id), do: Circuit.broadcast({:cluster, id})
    put(id: id, max_share: reply["pace"]["max_share"] || 1)

    send_views(reply, circuits, &{:view, id, &1, source})
  end

  def deliver(reply, circuits, _source),
    do: send_views(reply, circuits, &{:view_without_quorum, reply["header"]["cluster_id"], &1})

  defp send_views(reply, circuits, message) do
    Enum.each(reply["views"] || [], fn view ->
      pid = circuits[view["name"] |> Name.from_wire() |> Name.to_wire()]
      if pid, do: send(pid, message.(view))
    end)
  end

  # Requests

  @spec random_id() :: String.t()
  def random_id, do: Base.encode16(:crypto.strong_rand_bytes(16), case: :lower)

  @doc "A `SyncRequest` with these fields."
  @spec envelope(map()) :: map()
  def envelope(fields) do
    client = Map.put(Settings.get().client, :dropped_outcomes, get(:dropped))
    common = %{client: client, cluster_id: get(:id), with_status: true}
    common |> Map.put(:timeout_ms, attempt_timeout() - 100) |> Map.merge(fields)
  end

  @spec sync(map(), integer(), Lanes.lane()) :: result()
  def sync(fields, until, lane \\ :commands) do
    timeout = ceil(0.9 * min(Clock.left(until) + 1, attempt_timeout()))

    log_warning(
      request("POST", @sync, envelope(Map.put(fields, :timeout_ms, timeout)), until, lane)
    )
  end

  @spec sync_once(map()) :: result()
  def sync_once(fields),
    do: log_warning(attempt("POST", @sync, envelope(fields), Clock.deadline(attempt_timeout())))

  defp log_warning(result) do
    with {:ok, %{"warning" => text}} when is_binary(text) <- result,
         do: Log.warning("the cluster warns: " <> text)

    result
  end

  @doc "Asks for a permit. Gives the generation, or the pause after a refusal."
  @spec acquire(Name.t(), String.t(), integer()) ::
          {:probe | :admitted | :refused, integer()} | :unknown | :not_applied
  def acquire(name, id, until) do
    case sync(%{acquire: [%{name: Name.to_wire(name), permit_id: id}]}, until, :permits) do
      {:ok, %{"permits" => [%{"answer" => %{"admitted" => true} = answer}]}} ->
        {if(answer["permit_id"] in [nil, ""], do: :admitted, else: :probe), answer["generation"]}

      {:ok, %{"permits" => [%{"answer" => %{}} = permit]}} ->
        {:refused, max(permit["pause_ms"] || 0, 20)}

      {:ok, %{"permits" => [permit]}} ->
        if permit["error"]["reason"] == "OUTCOME_UNKNOWN", do: :unknown, else: :not_applied

      {:error, %Error{maybe_applied: false}} ->
        :not_applied

      _ ->
        :unknown
    end
  end

  @doc "Tries the nodes in turn until the deadline. The request must be safe to repeat."
  @spec request(String.t(), String.t(), map() | nil, integer(), Lanes.lane()) :: result()
  def request(method, path, body, until, lane \\ :commands) do
    attempt = fn -> attempt(method, path, body, min(until, Clock.deadline(attempt_timeout()))) end

    in_turn = fn ->
      with :no_turn <- Lanes.run(lane, until, attempt) do
        message = "the client is closed, or its other requests have left no time for this one"
        {:error, %Error{reason: "UNREACHABLE", message: message}}
      end
    end

    retry(in_turn, {until, lane}, 1, false)
  end

  defp retry(attempt, {until, lane} = limits, number, maybe_applied) do
    with {:error, error} <- attempt.() do
      error = %{error | maybe_applied: error.maybe_applied or maybe_applied}
      pause = pause(error, number)
      # A call does not wait for a permit while all nodes refuse connections.
      hopeless? = lane == :permits and get(:down)

      if transient?(error) and pause < Clock.left(until) and not hopeless? do
        Process.sleep(pause)
        retry(attempt, limits, number + 1, error.maybe_applied)
      else
        {:error, error}
      end
    end
  end

  defp attempt(method, path, body, until) do
    node = get(:node)
    short? = Clock.left(until) < @attempt_timeout
    result = HTTP.request(Nodes.at(node, until), method, path, body, until)

    with {:error, error} <- complete(result, body) do
      # An election, or the end of a short deadline, says nothing against a crowded node. If all
      # its clients left it, they would overload the next one.
      excused? = error.reason == "NO_LEADER" or (short? and Clock.passed?(until))
      stays? = excused? and get(:patience) > 0 and get(:stream_node) == node

      if (transient?(error) or error.status == 401) and not stays? and get(:node) == node,
        do: put(node: node + 1)

      {:error, error}
    end
  end

  defp complete({:ok, reply} = result, %{client: _} = request) do
    answered? = &(length(List.wrap(reply[&1])) == length(request[&2] || []))

    if answered?.("results", :items) and answered?.("permits", :acquire) do
      result
    else
      message = "an answer of the cluster lacks its results"
      {:error, %Error{reason: "UNREACHABLE", message: message, maybe_applied: true}}
    end
  end

  defp complete(result, _request), do: result

  @spec transient?(Error.t()) :: boolean()
  def transient?(%Error{status: status}), do: status in [nil, 408, 429] or status >= 500

  @doc "Waits after so many failed attempts in a row, and logs what is unlikely to pass by itself."
  @spec back_off(Error.t(), pos_integer()) :: :ok
  def back_off(error, failures) do
    put(last_error: error.message)
    if failures > @quiet_failures or not transient?(error), do: Log.warning(error.message)
    Process.sleep(pause(error, failures))
  end

  defp pause(%Error{status: status}, _failures) when status in [400, 401, 403], do: 1_000

  defp pause(_error, failures) do
    nodes = Nodes.count()
    longest = min(10 * 2 ** min(div(failures, nodes), 6), 500)
    # The jitter leaves the caller's `:rand` state alone.
    if rem(failures, nodes) == 0,
      do: longest - :erlang.phash2(make_ref(), div(longest, 2)),
      else: 0
  end
end
