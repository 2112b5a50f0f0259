defmodule Brama.DefaultsTest do
  # A guarded call is right without options.
  use ExUnit.Case

  import Brama.TestNode

  alias Brama.Admission.{Gate, Registration}
  alias Brama.Admission.Recorder.ReportBuffer

  setup %{line: line} do
    {:ok, _} = restart_client(:standalone)
    without_stalls()
    %{id: "defaults-#{line}"}
  end

  test "a returned response counts by its status, and the caller gets it" do
    for {result, number} <- Enum.with_index(responses(503)) do
      assert Brama.call(number, fn -> result end, max_attempts: 1) == result
      assert {:error, %{state: :open}} = Brama.call(number, &flunk/0)
    end

    records = [{:ok, %{status: 503, headers: []}}, {:ok, 503, []}, {:ok, {503, "items"}}]

    for result <- records ++ responses(200) ++ responses(404),
        do: assert(Brama.call("shop", fn -> result end, max_attempts: 1) == result)

    Brama.call("shop", fn -> hd(responses(503)) end, error_handler: fn _ -> :success end)
    assert state("shop") == :closed
  end

  test "a 4xx is a success with its status, unless a rule has a number for it", %{id: id} do
    restart_client(:cluster)
    rules = %{"4xx" => %{max_attempts: 9}, "401" => %{ignored: true}}
    Brama.register(id, adaptive: true)
    Brama.register("#{id}-rules", adaptive: true, policy: %{classes: %{rules: rules}})
    :sys.suspend(Brama.Cluster.Reporter)

    for name <- [id, "#{id}-rules"],
        status <- [200, 401, 401, 404],
        do: Brama.call(name, fn -> hd(responses(status)) end)

    assert [%{summary: %{successes: 4}, client_errors: errors}] = items(id)
    assert errors == %{401 => 2, 404 => 1}
    assert [%{summary: %{successes: 3}, classes: %{"404" => 1}} = item] = items("#{id}-rules")
    assert {item.client_errors, hd(item.facts).status} == {%{401 => 2}, 404}
    :sys.resume(Brama.Cluster.Reporter)
    assert {Brama.flush(30_000), Brama.health().dropped} == {:ok, 0}
  end

  test "a query that has not run is ignored, but the third probe with one succeeds" do
    query = fn -> Brama.call("db", fn -> {:ok, %{__struct__: Ecto.Query}} end) end
    Brama.call("db", fn -> {:error, :closed} end)
    query.()
    assert {:ok, %{failure_count: 1}} = Brama.status("db")
    half_open("db")
    assert for(_ <- 1..3, do: query.() && state("db")) == [:half_open, :half_open, :closed]
  end

  for adaptive <- [false, true] do
    test "a hang under an outer timeout is throttled, with adaptive: #{adaptive}" do
      Brama.register("bank", adaptive: unquote(adaptive), max_attempts: 1)
      eventually(fn -> cancel(hang("bank"), 600) == :ok and circuit("bank").gate.throttled end)
      [only] = hang("bank")
      assert {:error, %{state: :closed, cause: :unanswered}} = Brama.call("bank", &flunk/0)
      cancel([only], 0)
      eventually(fn -> Brama.call("bank", fn -> :ok end) == :ok end)
      refute circuit("bank").gate.throttled
    end
  end

  test "calls that are cancelled together, or after scattered waits, are only ignored" do
    Brama.register("bank", max_attempts: 1)
    cancel(Enum.flat_map(1..10, fn _ -> hang("bank") end), 300)
    for task <- Enum.flat_map(1..5, fn _ -> hang("bank") end), do: cancel([task], 300)
    assert {:ok, %{failure_count: 0}} = Brama.status("bank")
    refute circuit("bank").gate.throttled
  end

  test "a rejection by the proxy is ignored" do
    response = %{__struct__: Req.Response, status: 503, headers: %{"brama-rejected" => ["open"]}}

    for result <- [{:ok, response}, {:error, response}],
        do: Brama.call("bank", fn -> result end, max_attempts: 1)

    assert state("bank") == :closed
  end

  test "the offline breaker counts no client error, unless the program states a failure" do
    duplicate = %{__struct__: MyXQL.Error, __exception__: true, mysql: %{code: 1062}}
    missing = %{__struct__: GRPC.RPCError, status: 5}

    client_errors = [
      {:http, 404},
      {:http, 401},
      %{status: 402},
      duplicate,
      missing,
      [{:http, 404}, duplicate]
    ]

    throttled = %{status: 400, headers: [{"retry-after", "1"}]}

    faults = [
      :closed,
      %{status: 401, code: "invalid_api_key"},
      {:http, 503},
      throttled,
      [{:http, 404}, {:error, :closed}]
    ]

    rule = [policy: %{classes: %{rules: %{"4xx" => %{max_attempts: 1}}}}]

    state_after = fn error, opts ->
      name = System.unique_integer()

      for error <- [:closed, error],
          do: Brama.call(name, fn -> {:error, error} end, [max_attempts: 2] ++ opts)

      state(name)
    end

    for error <- client_errors, do: assert(state_after.(error, adaptive: true) == :closed)
    for error <- client_errors, do: assert(state_after.(error, []) == :closed)
    stated = [error_handler: fn {:error, error} -> {:failure, error} end]
    for error <- client_errors, do: assert(state_after.(error, stated) == :open)
    for error <- faults, do: assert(state_after.(error, adaptive: true) == :open)
    assert state_after.(%{status: 404}, [adaptive: true] ++ rule) == :open

    Brama.register("probed", adaptive: true)
    half_open("probed")
    Brama.call("probed", fn -> {:error, duplicate} end)
    assert state("probed") == :closed
  end

  test "only the policy of a stated service follows by default" do
    for {service, opts, flags} <- [
          {"shop", [max_attempts: 3], [:follow_by_default]},
          {"shop", [policy: %{}], [:follow_by_default]},
          {"shop", [max_attempts: 3, follow_deployment: true], [:follow]},
          {"shop", [max_attempts: 3, follow_deployment: false], []},
          {"shop", [timeout: 1_000], []},
          {nil, [max_attempts: 3], []}
        ] do
      restart_client(:cluster, endpoints: "127.0.0.1:#{refusing_port()}", service: service)
      # The first use has no policy.
      for opts <- [[], opts], do: Brama.call("pay", fn -> :ok end, opts)

      %{register: register} =
        Registration.with_age(%{register: Registration.message(circuit("pay"))})

      assert for({key, true} <- register, do: key) == flags
      assert is_map_key(register, :process_age_ms) == (flags != [])
    end
  end

  test "idle names are forgotten, and those in use stay" do
    Brama.register("declared")
    Brama.call("open", fn -> {:error, :closed} end, max_attempts: 1)
    [running] = hang("running")
    for number <- 1..12_000, do: Brama.call(number, fn -> {:error, :closed} end)
    eventually(fn -> Gate.size() <= 10_000 end)
    assert {Gate.lookup({nil, "1"}), state(12_000)} == {nil, :closed}
    assert Enum.map(~w(declared open running), &state/1) == [:closed, :open, :closed]
    Task.shutdown(running, :brutal_kill)
  end

  test "an outcome counts although its circuit was forgotten meanwhile", %{id: id} do
    restart_client(:cluster)

    Brama.call(id, fn ->
      assert Brama.flush(30_000) == :ok
      %{pid: pid} = Gate.lookup({nil, id})
      # The manager spares circuits with running calls, but a call can begin after it has looked.
      monitor = Process.monitor(pid)
      send(pid, {:forget, circuit(id).active_at})
      assert_receive {:DOWN, ^monitor, :process, _, :normal}
      :ok
    end)

    assert Brama.flush(30_000) == :ok
    {json, 0} = brama(["status", id, "--json"])
    assert JSON.decode!(json)["circuit"]["totals"]["successes"] == 1
  end

  defp responses(status) do
    req = %{__struct__: Req.Response, status: status, headers: %{}}

    [
      {:ok, req},
      req,
      {:ok, %{__struct__: HTTPoison.Response, status_code: status, headers: []}},
      {:ok, {{~c"HTTP/1.1", status, ~c""}, [], ~c""}},
      {:ok, status, [{"date", ""}], make_ref()}
    ]
  end

  defp hang(name, opts \\ []) do
    test = self()

    work = fn ->
      send(test, :began)
      Process.sleep(:infinity)
    end

    task = Task.async(fn -> Brama.call(name, work, opts) end)
    assert_receive :began
    # The monitor must precede the exit.
    :sys.get_state(Brama.Callers, :infinity)
    [task]
  end

  defp cancel(tasks, ms) do
    Process.sleep(ms)
    for task <- tasks, do: Task.shutdown(task, :brutal_kill)
    eventually(fn -> Enum.all?(tasks, &(not :ets.member(Brama.Admission.Callers, &1.pid))) end)
    :sys.get_state(Brama.Callers, :infinity)
    :ok
  end

  defp half_open(name) do
    Brama.open_circuit!(name, expiry: 1)
    eventually(fn -> state(name) == :half_open end)
  end

  defp state(name), do: elem(Brama.status(name), 1).state
  defp circuit(name), do: :sys.get_state(Brama.ConnectionManager.whereis({nil, name}), :infinity)

  defp items(name),
    do:
      for(
        {_began, item} <- elem(ReportBuffer.take(circuit(name), {:regular, 0}), 0).items,
        do: item
      )
end
