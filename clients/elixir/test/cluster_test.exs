defmodule Brama.ClusterTest do
  # What tests/conformance cannot see: processes, roles, and this client's own functions.
  use ExUnit.Case

  import Brama.TestNode
  import ExUnit.CaptureLog

  setup %{line: line} do
    {:ok, _} = restart_client(:cluster)
    %{id: "cluster-#{line}"}
  end

  test "totals are exact while processes call and the state changes", %{id: id} do
    Brama.register(id)
    callers = for _ <- 1..8, do: Task.async(fn -> call_until_stopped(id, %{ok: 0, error: 0}) end)
    for _ <- 1..5, do: {:ok, :ok} = {Brama.open_circuit!(id), Brama.close_circuit!(id)}
    Enum.each(callers, &send(&1.pid, :stop))
    counts = Task.await_many(callers, :infinity)
    assert Brama.close(30_000) == :ok
    assert %{"successes" => successes, "rejected" => rejected} = stored(id)["totals"]

    assert {successes, rejected} ==
             {Enum.sum(Enum.map(counts, & &1.ok)), Enum.sum(Enum.map(counts, & &1.error))}

    assert Brama.call(id, fn -> :after_close end) == :after_close
  end

  test "after the loss of a busy node, only urgent reports go at once", %{id: id} do
    Brama.register(id)
    # Only the stream asks for each failure at once.
    eventually(fn -> :sys.get_state(Brama.ConnectionManager.whereis({nil, id})).watched end)
    Brama.Session.Cluster.put(reconnect_at: Brama.Base.Clock.deadline(3_600_000))
    assert Brama.call(id, fn -> {:ok, 1} end) == {:ok, 1}
    assert Brama.call(id, fn -> {:error, :down} end) == {:error, :down}
    eventually(fn -> match?(%{"successes" => 1, "failures" => 1}, stored(id)["totals"]) end)
  end

  test "a successful call waits for no other process", %{id: id} do
    Brama.register(id)
    circuit = Brama.ConnectionManager.whereis({nil, id})
    :sys.suspend(circuit)
    assert Brama.call(id, fn -> {:ok, 1} end) == {:ok, 1}
    assert Brama.available?(id) and Brama.success(id) == :ok
    :sys.resume(circuit)
  end

  test "calls continue after a crash of each process", %{id: id} do
    Brama.register(id)
    {:ok, permit} = Brama.acquire(id)
    workers = for {_, pid, _, _} <- Supervisor.which_children(Brama.Cluster), do: pid
    Enum.each([Brama.ConnectionManager.whereis({nil, id}) | workers], &Process.exit(&1, :kill))
    assert Brama.release(permit, :failure) == :ok
    assert Brama.call(id, fn -> :done end) == :done
    {_, 0} = brama(["open", id])
    assert eventually(fn -> not Brama.available?(id) end)
  end

  test "a second VM registers the circuit and gets its state and policy", %{id: id} do
    Brama.register(id, max_attempts: 2, policy: %{half_open_max_probes: 3})
    Brama.open_circuit!(id)
    restart_client(:cluster)
    {result, log} = with_log(fn -> Brama.register(id, max_attempts: 9) end)
    assert {:ok, %{state: :open, max_attempts: 2}} = result
    assert log =~ ~r/max_attempts.*follow.*deployment/
    assert stored(id)["policy"]["half_open_max_probes"] == 3
  end

  test "a call lets the policy follow the deployment after another use", %{id: id} do
    {:ok, _} = Brama.register(id, max_attempts: 2)
    restart_client(:cluster)
    assert Brama.call(id, fn -> :ok end) == :ok
    assert Brama.call(id, fn -> :ok end, max_attempts: 9, follow_deployment: true) == :ok
    assert eventually(fn -> stored(id)["policy"]["max_attempts"] == 9 end)
  end

  test "the defaults of a VM can follow the deployment", %{id: id} do
    {:ok, _} = Brama.register(id, max_attempts: 2, expiry: 90_000)
    restart_client(:cluster)
    assert {:error, %Brama.Error{}} = Brama.configure(follow_deployment: "yes")
    Brama.configure(max_attempts: 9, follow_deployment: true)
    assert {:ok, %{max_attempts: 9, expiry: 60_000}} = Brama.register(id)
  end

  test "the circuits of others have neither our defaults nor unnamed subscribers", %{id: id} do
    Brama.configure(max_attempts: 77)
    Brama.subscribe()
    Brama.subscribe(connection: id)
    {_, 0} = brama(["register", id])
    assert Brama.open_circuit!(id) == :ok
    assert {:ok, %{state: :open, max_attempts: 5}} = Brama.status(id)
    assert_receive {:brama_event, %{event: :circuit_opened}}
    Brama.unsubscribe()
    refute_received _
  end

  test "a circuit that an operator has unregistered can be registered again", %{id: id} do
    Brama.register(id)
    {_, 0} = brama(["unregister", id])
    assert Brama.status(id) == {:error, :not_found}
    assert eventually(fn -> match?({:ok, _}, Brama.register(id, max_attempts: 2)) end)
    assert stored(id)["policy"]["max_attempts"] == 2
  end

  test "the role report guards calls, and commands need operate", %{id: id} do
    {_, 0} = brama(["token", "create", id, "--role", "report", "--out", path(id)])
    restart_client(:cluster, token_file: path(id))
    assert Brama.configure(max_attempts: 1) == :ok
    Brama.call(id, fn -> {:error, :closed} end)
    assert {:ok, %{state: :open}} = Brama.status(id)
    assert stored(id)["last_classes"] == %{"closed" => 1}

    for function <- ~w(configure open_circuit! close_circuit! reset_circuit! unregister)a,
        do:
          assert(
            {:error, %{reason: "PERMISSION_DENIED"}} = apply(Brama, function, [id, [expiry: 5]])
          )
  end

  test "a certificate takes the place of a token", %{id: id} do
    {_, 0} = brama(["token", "create", id, "--role", "report", "--certificate"])
    create = ["cert", "client", id, "--ca-key", path("ca.key"), "--out", path(id)]
    {_, 0} = System.cmd(System.fetch_env!("BRAMA_BIN"), create)
    [cert, key] = Path.wildcard(path("#{id}/*#{id}.{crt,key}"))
    restart_client(:cluster, token_file: nil, cert: cert, key: key)
    Brama.register(id, max_attempts: 8)
    assert stored(id)["policy"]["max_attempts"] == 8
  end

  test "a name that the cluster refuses is guarded locally" do
    assert capture_log(fn -> Brama.register("a\nb", max_attempts: 1) end) =~ "is not shared"
    Brama.failure("a\nb")
    refute Brama.available?("a\nb")
    assert {:ok, %{state: :open}} = Brama.status("a\nb")
  end

  test "a node with another CA fails commands, and no call", %{id: id} do
    {_, 0} = System.cmd(System.fetch_env!("BRAMA_BIN"), ["init", path(id)])
    restart_client(:cluster, ca: path("#{id}/ca.crt"), timeout: 500, acquire_timeout: 100)
    assert {:ok, _} = Brama.register(id, max_attempts: 1)
    assert {:error, %{reason: "UNREACHABLE", maybe_applied: false}} = Brama.open_circuit!(id)
    assert Brama.call(id, fn -> {:error, :down} end) == {:error, :down}
    assert {:ok, %{state: :open}} = Brama.status(id)
    assert Brama.close(10) == {:error, :timeout}
  end

  test "the fields of a policy are those of the node's schema" do
    headers = [
      {~c"authorization", ~c"Bearer #{String.trim(File.read!(settings()[:token_file]))}"}
    ]

    tls = [
      ssl: [verify: :verify_peer, cacertfile: settings()[:ca], server_name_indication: :disable]
    ]

    url = ~c"https://#{settings()[:endpoints]}/openapi.json"
    {:ok, {_, _, body}} = :httpc.request(:get, {url, headers}, tls, body_format: :binary)
    fields = Map.keys(JSON.decode!(body)["components"]["schemas"]["Policy"]["properties"])
    of_operators = ["background_services"]
    own = Brama.Policy.fields()
    assert {fields -- own, own -- fields} == {of_operators, []}
  end

  test "no body of a response reaches the cluster", %{id: id} do
    {:ok, server} = :gen_tcp.listen(0, ip: :loopback, active: false)
    {:ok, port} = :inet.port(server)

    spawn_link(fn ->
      {:ok, socket} = :gen_tcp.accept(server)
      {:ok, _} = :gen_tcp.recv(socket, 0)
      :gen_tcp.send(socket, "HTTP/1.1 503 Busy\r\ncontent-length: 4\r\n\r\nIBAN")
    end)

    {:ok, response} = :httpc.request(~c"http://127.0.0.1:#{port}")
    restart_client(:cluster, reasons: :text)
    Brama.register(id, max_attempts: nil)
    failure = &fn -> {:error, &1} end

    for {work, text} <- [
          {failure.(response), "HTTP 503"},
          {failure.(%{__struct__: Req.Response, status: 502, body: "IBAN"}),
           "Req.Response: HTTP 502"},
          {failure.({:http_error, 404, %{body: "IBAN"}}), "HTTP 404"},
          {failure.({:unexpected, 500, "IBAN"}), "HTTP 500"},
          {fn -> raise Brama.Error, status: 429, message: "IBAN" end, "Brama.Error: HTTP 429"},
          {fn -> raise MatchError, term: {:ok, response} end, "MatchError: HTTP 503"},
          {failure.({:http, 503}), "{:http, 503}"}
        ] do
      try do: Brama.call(id, work), rescue: (_ -> :raised)
      assert Brama.flush(30_000) == :ok
      assert stored(id)["last_reason"] == text
    end
  end

  test "a stall excuses a timeout only if it took most of the call" do
    now = Brama.Base.Clock.now()
    started = System.convert_time_unit(now - 600_000, :millisecond, :nanosecond)
    permit = %Brama.Permit{asked_at: now - 600_000, started: started}

    for {stall, wait, excused?} <- [{200, 0, false}, {500, 0, true}, {0, 100, true}] do
      :ets.insert(Brama.Base.Stalls, stalls: [{now - 1_000 * stall, now}])
      permit = %{permit | asked_at: permit.asked_at - 1_000 * wait}
      assert Brama.Permit.delayed?(permit) == excused?
    end
  end

  test "many readers of the status share a few connections", %{id: id} do
    Brama.register(id)
    before = length(Port.list())
    readers = for _ <- 1..200, do: Task.async(fn -> {Brama.status(id), length(Port.list())} end)

    for {status, ports} <- Task.await_many(readers, :infinity) do
      assert {:ok, %{state: :closed}} = status
      assert ports < before + 20
    end
  end

  test "TLS checks the name of an endpoint, not its address", %{id: id} do
    [_, port] = String.split(settings()[:endpoints], ":")

    node = %{
      scheme: "https",
      host: "other.invalid",
      port: String.to_integer(port),
      address: {127, 0, 0, 1}
    }

    until = Brama.Base.Clock.deadline(30_000)
    assert {:error, {:tls_alert, _}} = Brama.Transport.Connection.connect(node, until)
    restart_client(:cluster, endpoints: "localhost:#{port}")
    Brama.register(id, max_attempts: 8)
    assert stored(id)["policy"]["max_attempts"] == 8
  end

  test "a task does not wait long for the first view, and its failures still count" do
    {:ok, silent} = :gen_tcp.listen(0, ip: :loopback)
    {:ok, port} = :inet.port(silent)
    restart_client(:cluster, endpoints: "127.0.0.1:#{port}", acquire_timeout: 2_000)
    call = fn opts -> Brama.call("pay", fn -> {:error, :down} end, [max_attempts: 2] ++ opts) end
    assert Task.await(Task.async(fn -> call.([]) end), :infinity) == {:error, :down}
    assert call.(timeout: 3_000) == {:error, :down}
    assert {:error, %{identifier: "pay"}} = call.(timeout: 3_000)
    Brama.close(1)
  end

  test "offline, classes keep their rules", %{id: id} do
    rules = %{"429" => %{max_attempts: 4_294_967_295}, "busy" => %{max_attempts: 2}}
    {:ok, _} = Brama.register(id, policy: %{classes: %{rules: rules}})
    Brama.close(30_000)
    for class <- List.duplicate(429, 8) ++ [:busy], do: Brama.failure(id, class: class)
    assert Brama.available?(id)
    Brama.failure(id, class: :busy)
    refute Brama.available?(id)
  end

  test "the probe of the offline breaker counts in the totals only", %{id: id} do
    {:ok, _} = Brama.register(id, max_attempts: 1, expiry: 1)
    Brama.close(30_000)
    Brama.failure(id)
    eventually(fn -> Brama.available?(id) end)
    Brama.failure(id)
    circuit = :sys.get_state(Brama.ConnectionManager.whereis({nil, id}))
    assert [%{generation: 0, summary: %{failures: 1}} | _] = circuit.reports.outcomes.items
  end

  test "shedding admits its share instead of that of the ramp, but not offline", %{id: id} do
    Brama.register(id)
    Brama.close(30_000)
    ramp = %{"total_ms" => 600_000, "elapsed_ms" => 0, "min" => 0.0}
    shedding = %{"share" => 0.5, "reason" => "overload"}

    view = %{
      "admit" => "all",
      "generation" => 9,
      "revision" => 2 ** 40,
      "ramp" => ramp,
      "shedding" => shedding
    }

    circuit = Brama.ConnectionManager.whereis({nil, id})
    Brama.Session.Cluster.set_offline(false)
    send(circuit, {:view, Brama.Session.Cluster.get(:id), view, :watch})
    :sys.get_state(circuit)
    rejected = for _ <- 1..400, {:error, status} <- [Brama.call(id, fn -> :ok end)], do: status
    assert length(rejected) in 120..280
    assert %{reason: "overload", retry_after: 100} = hd(rejected)
    Brama.Session.Cluster.set_offline(true)
    for _ <- 1..50, do: assert(Brama.call(id, fn -> :ok end) == :ok)
  end

  test "a slot returns after a kill, and after `available?` without a call", %{id: id} do
    limit(id, %{"running" => 1, "rate" => 0})
    elsewhere = &Task.await(Task.async(&1), :infinity)
    free? = fn -> elsewhere.(fn -> Brama.call(id, fn -> :ok end) end) == :ok end

    for _ <- 1..3, do: assert(Brama.available?(id))
    refute free?.()
    Brama.success(id)
    assert elsewhere.(fn -> Brama.available?(id) end)
    eventually(free?)

    {_, ref} = spawn_monitor(fn -> Brama.call(id, fn -> Process.exit(self(), :kill) end) end)
    assert_receive {:DOWN, ^ref, _, _, :killed}, 30_000
    eventually(free?)
  end

  test "only calls inside a running call share its slot", %{id: id} do
    Brama.register(id <> " other")
    limit(id, %{"running" => 1, "rate" => 0})
    passes? = fn -> Brama.call(id, fn -> true end) == true end
    {:ok, stranger} = Agent.start_link(fn -> nil end)

    outliving =
      Brama.call(id, fn ->
        assert Brama.call(id, passes?) == true
        assert Brama.call(id <> " other", passes?) == true
        assert Enum.all?(Task.async_stream(1..3, fn _ -> passes?.() end), &(&1 == {:ok, true}))
        refute Agent.get(stranger, fn _ -> passes?.() end, :infinity)
        Task.async(fn -> receive do: (:go -> passes?.()) end)
      end)

    assert Brama.available?(id)
    send(outliving.pid, :go)
    refute Task.await(outliving, :infinity)
  end

  test "the slot of `available?` returns after a restart of the monitor", %{id: id} do
    limit(id, %{"running" => 1, "rate" => 0})
    {:ok, holder} = Agent.start(fn -> true = Brama.available?(id) end)
    :ok = Supervisor.terminate_child(Brama.Supervisor, Brama.API.CallerMonitor)
    {:ok, _} = Supervisor.restart_child(Brama.Supervisor, Brama.API.CallerMonitor)
    refute Brama.available?(id)
    Agent.stop(holder)
    eventually(fn -> Brama.available?(id) end)
  end

  test "`available?` and the call after it need one token", %{id: id} do
    limit(id, %{"running" => 1, "rate" => 1.0e-6})
    assert Brama.available?(id)
    assert Brama.call(id, fn -> :ok end) == :ok
    refute Brama.available?(id)
  end

  test "`available?` and the call after it need one draw of the probe traffic", %{id: id} do
    show(id, %{"shedding" => %{"share" => 0.3}})
    results = for _ <- 1..200, Brama.available?(id), do: Brama.call(id, fn -> :ok end)
    assert length(results) in 20..110 and Enum.uniq(results) == [:ok]
  end

  defp limit(id, limit), do: show(id, %{"shedding" => %{}, "limit" => Map.put(limit, "share", 1)})

  defp show(id, fields) do
    Brama.register(id)
    Brama.close(30_000)
    view = %{"admit" => "all", "generation" => 9, "revision" => 2 ** 40}
    view = view |> Map.put("report", %{"load" => true}) |> Map.merge(fields)
    circuit = Brama.ConnectionManager.whereis({nil, id})
    Brama.Session.Cluster.set_offline(false)
    send(circuit, {:view, Brama.Session.Cluster.get(:id), view, :watch})
    :sys.get_state(circuit)
  end

  test "more circuits than fit into one stream are all watched", %{id: id} do
    names = for n <- 1..1_010, do: "#{id}-#{n}"
    register = &({:ok, _} = Brama.register(&1, scope: id))
    names |> Task.async_stream(register, max_concurrency: 300, timeout: :infinity) |> Stream.run()

    body = %{
      selector: %{scope: id},
      open: %{expiry: %{never: true}},
      command_id: Brama.Base.Wire.random_id()
    }

    {:ok, _} =
      Brama.Transport.Requests.request(
        "POST",
        "/v1/bulk",
        body,
        Brama.Base.Clock.deadline(60_000)
      )

    # Calls would bring views with their reports.
    assert eventually(fn ->
             Enum.all?(names, &(Brama.Admission.Gate.lookup({id, &1}).admit == :none))
           end)
  end

  defp call_until_stopped(id, counts) do
    results = Enum.frequencies(for _ <- 1..50, do: elem(Brama.call(id, fn -> {:ok, 1} end), 0))
    counts = Map.merge(counts, results, fn _, a, b -> a + b end)

    receive do
      :stop -> counts
    after
      1 -> call_until_stopped(id, counts)
    end
  end

  defp stored(id) do
    {json, _} = brama(["status", id, "--json"])
    JSON.decode!(json)["circuit"]
  end
end
