defmodule Brama.FactsTest do
  # The errors of packages from Hex are terms of their shapes here. tests/integrations/sdks runs `:httpc`.
  use ExUnit.Case

  import Brama.TestNode

  alias Brama.Admission.{Outcomes, View}
  alias Brama.Base.Clock
  alias Brama.{HTTP, Outcome}
  alias Brama.Outcome.Classifier

  setup %{line: line} do
    {:ok, _} = restart_client(:cluster)
    %{id: "facts-#{line}"}
  end

  test "the errors of SDKs have facts" do
    card = %{http_status: 402, raw_error: %{"type" => "card_error", "code" => "expired_card"}}
    xml = %{status_code: 503, headers: [], body: "<Error><Code>SlowDown</Code></Error>"}
    google = ~s({"error": {"code": 400, "status": "A", "details": [{"reason": "B"}]}})
    aws = [{"X-Amzn-ErrorType", "Throttling:http://internal/"}]

    for {error, expected} <- [
          {stripe(:card_error, card), %{status: 402, codes: ~w(expired_card card_error)}},
          {stripe(:network_error, %{hackney_reason: :timeout}),
           %{timeout: true, codes: ["network_error"]}},
          {{"ThrottlingException", "Rate exceeded"}, %{codes: ["ThrottlingException"]}},
          {{:http_error, 503, xml}, %{status: 503, codes: ["SlowDown"]}},
          {{:unexpected_response, %{status_code: 400, headers: aws}},
           %{status: 400, codes: ["Throttling"]}},
          {%{status: 400, body: google}, %{status: 400, codes: ~w(B A)}},
          {exception(Anthropix.APIError, status: 529, type: "overloaded_error"),
           %{status: 529, codes: ~w(overloaded_error APIError)}},
          {exception(OpenaiEx.Error, kind: :api_timeout_error),
           %{timeout: true, types: ["OpenaiEx.Error"]}},
          {%{"ok" => false, "error" => "ratelimited"}, %{codes: ["ratelimited"]}},
          {%{"kind" => "Status", "code" => 409}, %{status: 409}},
          {{:load, exception(GRPC.RPCError, status: 5)}, %{codes: ["NOT_FOUND"]}},
          {%MatchError{term: {:ok, %{status: 404}}}, %{status: 404}}
        ],
        do: assert(facts(error) == expected)
  end

  test "each tree of the shared vectors gives its facts" do
    for vector <- JSON.decode!(File.read!("../../tests/conformance/facts.json")) do
      found =
        vector["error"]
        |> build()
        |> Brama.Outcome.Facts.search()
        |> JSON.encode!()
        |> JSON.decode!()

      assert {vector["name"], found} == {vector["name"], vector["facts"]}
    end
  end

  test "the errors of databases have facts" do
    postgres = %{code: :unique_violation, pg_code: "23505", severity: "ERROR"}
    writes = &[write_errors: for(code <- &1, do: %{"code" => code})]

    for {module, fields, expected} <- [
          {Postgrex.Error, [postgres: postgres], %{sqlstate: "23505"}},
          {Postgrex.Error, [postgres: nil], %{}},
          {MyXQL.Error, [mysql: %{code: 1062, name: :ER_DUP_ENTRY}], %{number: 1062}},
          {Exqlite.Error, [message: "UNIQUE constraint failed: a.b"],
           %{codes: ["SQLITE_CONSTRAINT"]}},
          {Exqlite.Error, [message: "no such table: a"], %{}},
          {Ecto.NoResultsError, [], %{}},
          {Ecto.Changeset, [data: %{code: "private"}, errors: [status: {"Taken", []}]], %{}},
          {DBConnection.ConnectionError, [severity: :error, reason: :error], %{network: true}},
          {Redix.Error, [message: "OOM command not allowed"], %{codes: ["OOM"]}},
          {Redix.ConnectionError, [reason: :timeout], %{timeout: true}},
          {Mongo.Error, [code: 50], %{number: 50}},
          {Mongo.WriteError, writes.(List.duplicate(11_000, 1_000)), %{number: 11_000}}
        ],
        do:
          assert(facts(exception(module, fields)) == Map.put(expected, :types, [inspect(module)]))

    assert %{members: [%{number: 11_000}, %{number: 91}]} =
             facts(exception(Mongo.WriteError, writes.([11_000, 91])))

    assert facts({:error, :error, "23505", :unique_violation, "", []}) == %{sqlstate: "23505"}
    assert facts({1062, "23000", "Duplicate entry"}) == %{sqlstate: "23000", number: 1062}
    assert facts("WRONGTYPE Operation against a key") == %{codes: ["WRONGTYPE"]}
    assert facts(%{code: "23505"}) == nil
    reasons = [%{"Code" => "None"}, %{"Code" => "ThrottlingError"}]

    assert facts({"TransactionCanceledException", "", reasons}) == %{
             codes: ~w(ThrottlingError TransactionCanceledException)
           }
  end

  test "only a list of errors is a group" do
    missing = {:error, %{status: 404}}

    for error <- [
          [status: 404, body: "gone"],
          [:ok, {:ok, %{id: 1}} | List.duplicate(missing, 50)],
          {%{status: 404}, [{Shop, :get, 1, [line: 1]}]},
          {:failed, %{status: 404, errors: for(n <- 1..1_000, do: %{field: n})}}
        ],
        do: assert(facts(error) == %{status: 404})

    for group <- [[missing, {:ok, {:error, :down}}], List.duplicate(missing, 1_000)],
        do: assert(facts(group) == %{members: [%{status: 404}, %{}]})

    assert facts(%{errors: [%{code: "A"}, %{code: "B"}]}) == %{
             members: [%{codes: ["A"]}, %{codes: ["B"]}]
           }
  end

  test "an atom or a text beside an error is no member" do
    missing = %{status: 404, headers: []}

    for error <- [
          [:lookup, missing],
          [missing, "user 7", ~c"user", 7, nil],
          [step: :lookup, path: [:a, "b"], id: 7, timeout: 5_000, http: missing]
        ],
        do: assert(facts({:failed, error}) == %{status: 404})

    for {other, expected} <- [
          {{:error, :down}, %{}},
          {{:db, {:error, "down"}}, %{}},
          {{:exit, :boom}, %{}},
          {:error, %{}},
          {%RuntimeError{}, %{}},
          {:econnrefused, %{network: true}},
          {{:db, :timeout}, %{timeout: true}},
          {{:http, 503}, %{status: 503}}
        ],
        do: assert(facts({:failed, [other, missing]}) == %{members: [expected, %{status: 404}]})
  end

  test "facts have a duration only while the view asks for the load", %{id: id} do
    for adaptive <- [true, false], id = "#{id}-#{adaptive}" do
      Brama.register(id, adaptive: adaptive)
      :sys.suspend(Brama.Cluster.Reporter)

      for error <- [:closed, %{status: 504}],
          do: Brama.call(id, fn -> Process.sleep(5) && {:error, error} end)

      part =
        GenServer.call(
          Brama.ConnectionManager.whereis({nil, id}),
          {:take, {:regular, 0}},
          :infinity
        )

      :sys.resume(Brama.Cluster.Reporter)

      found =
        for {_, item} <- part.items,
            entry <- item[:facts] || [],
            do: {entry.status, entry.duration_ms >= 5}

      assert found == if(adaptive, do: [{504, true}], else: [])
    end

    permit = %Brama.Permit{slot: {nil, nil}, started: Clock.precise()}

    chosen =
      &Brama.Admission.Load.timed(
        Classifier.of_verdict({:failure, %{status: 404}, class: &1}),
        permit
      ).facts

    assert {chosen.(:timeout), chosen.(:own)} == {%{timeout: true}, nil}
  end

  test "large facts of one circuit fit into a request" do
    member = %{types: List.duplicate(String.duplicate("T", 128), 4)}

    groups =
      for number <- 1..1_100, do: %{members: List.duplicate(Map.put(member, :number, number), 8)}

    assert byte_size(JSON.encode!(items(groups))) < 512 * 1_024
  end

  test "the innermost answer counts, and so does an error of the network" do
    own = &%{status: 404, code: :not_found, cause: &1}
    assert facts(own.(%{status: 503})) == %{status: 503}
    assert facts(own.(exception(GRPC.RPCError, status: 14))) == %{codes: ["UNAVAILABLE"]}
    assert %{timeout: true} = facts(own.({:timeout, {GenServer, :call, []}}))
    {:error, refused} = :httpc.request(~c"http://127.0.0.1:#{refusing_port()}")
    assert %{network: true} = facts(own.(refused))
  end

  test "other numbers, messages, arguments and the class itself are no facts" do
    for error <- [
          {:exit_status, 404},
          {:failed, %{status: 137}},
          %{code: 404, reason: "no such user"},
          {:bad_options, [timeout: 5]},
          {:noproc, {GenServer, :call, [:server, %{status: 404}]}},
          %{status: 503, headers: [], body: %{"error" => "try later"}},
          %{reason: :timeout},
          %{reason: :econnrefused},
          exception(GRPC.RPCError, status: 14)
        ],
        do: assert(facts(error) == nil)
  end

  test "the time to retry comes from a header in any form, or from a field" do
    for {fields, ms} <- [
          {[headers: %{"retry-after" => ["2"], "retry-after-ms" => ["250"]}], 250},
          {[headers: [{~c"Retry-After", ~c"2"}], retry_after: 9], 2_000},
          {[headers: [{"retry-after", "Sun, 06 Nov 2994 08:49:37 GMT"}]], 30 * 86_400_000},
          {[headers: [{"retry-after", "-1"}]], nil},
          {[retry_after: 0], nil},
          {[retry_after: 1.5], 1_500}
        ] do
      outcome = Classifier.of_verdict({:failure, Map.new([status: 429] ++ fields)})
      assert {outcome.facts[:retry_after_ms], outcome.details} == {ms, %{}}
    end
  end

  test "a class of the program leaves no facts, and `reasons` changes none" do
    error = stripe(:card_error, %{http_status: 402})
    assert Classifier.of_verdict({:failure, error, class: :own}).facts == nil
    assert Classifier.of_verdict({:failure, error}, %{classify: fn _ -> :own end}).facts == nil
    assert %{status: 402, codes: ["card_error" | _]} = default = facts(error)
    restart_client(:cluster, reasons: :text)
    assert facts(error) == default
  end

  test "no term breaks the search, or makes it long" do
    for _ <- 1..3_000, term = any_term(4) do
      found = Brama.Outcome.Facts.search(term)
      JSON.encode!([found, Brama.Outcome.Summary.of(term, found)])
      Brama.Outcome.Refusal.without_values(term)
      HTTP.error_handler({:ok, %{status: 403, headers: term}})
    end

    wide = Enum.reduce(1..40, %{}, fn _, inner -> %{errors: [inner, inner], error: inner} end)
    assert Brama.Outcome.Facts.to_report(Brama.Outcome.Facts.search(wide), nil) == nil
  end

  test "equal facts share an entry, and an item has 16" do
    timed = &%{status: 429, retry_after_ms: &1}

    assert [%{facts: [%{status: 404}, %{failures: 2, retry_after_ms: 7, class: "a"}]}] =
             items([timed.(5), %{status: 404}, timed.(7)])

    items = items(for number <- 1..1_100, do: %{codes: ["code#{number}"]})
    assert Enum.map(items, &length(&1.facts)) == List.duplicate(16, 64)
    assert Outcomes.count(items) == 1_100
  end

  test "quick failures of one class keep their own facts", %{id: id} do
    Brama.register(id, max_attempts: 2_000)
    :sys.suspend(Brama.Cluster.Reporter)
    for _ <- 1..100, status <- [502, 502, 503], do: Brama.failure(id, reason: {:http, status})

    part =
      GenServer.call(
        Brama.ConnectionManager.whereis({nil, id}),
        {:take, {:regular, 0}},
        :infinity
      )

    :sys.resume(Brama.Cluster.Reporter)

    statuses =
      for {_, item} <- part.items, entry <- item.facts, _ <- 1..entry.failures, do: entry.status

    assert Enum.frequencies(statuses) == %{502 => 200, 503 => 100}
  end

  test "the node learns the meaning on each path", %{id: id} do
    error = stripe(:card_error, %{http_status: 402})

    crash = fn ->
      # Only a monitor that precedes the exit learns its reason.
      :sys.get_state(Brama.Callers, :infinity)
      spawn_link(fn -> exit(error) end)
      Process.sleep(:infinity)
    end

    for {path, fail} <- [
          result: &Brama.call(&1, fn -> {:error, error} end),
          exit: &catch_exit(Brama.call(&1, fn -> exit(error) end)),
          permit: &Brama.release(elem(Brama.acquire(&1), 1), {:failure, error}),
          crash: &spawn(fn -> Brama.call(&1, crash) end)
        ] do
      Brama.register("#{id}-#{path}", adaptive: true)
      fail.("#{id}-#{path}")
      assert eventually(fn -> stored("#{id}-#{path}")["last_meaning"] end) == "wrong_request"
    end
  end

  test "the handler classifies the responses of each library" do
    headers = [{"Retry-After", "2"}]

    for result <- [
          &{:ok, {{~c"HTTP/1.1", &1, ~c""}, [{~c"retry-after", ~c"2"}], ~c"IBAN"}},
          &{:ok, %{__struct__: Finch.Response, status: &1, headers: headers, body: "IBAN"}},
          &{:ok, %{__struct__: HTTPoison.Response, status_code: &1, headers: headers}},
          &%{__struct__: Req.Response, status: &1, headers: %{"retry-after" => ["2"]}},
          &{:ok, &1, headers, make_ref()},
          &{:ok, &1, headers}
        ] do
      assert HTTP.error_handler(result.(200)) == :success

      for status <- [401, 404] do
        outcome = Classifier.of_verdict(HTTP.error_handler(result.(status)))
        assert {outcome.kind, outcome.client_error_status} == {:successes, status}
      end

      for status <- [429, 503] do
        outcome = Outcome.prepare(Classifier.of_verdict(HTTP.error_handler(result.(status))))
        assert {outcome.class, outcome.details.retry_after_ms} == {"#{status}", 2_000}

        assert outcome.reason.hidden and
                 String.ends_with?(outcome.reason.sent, "HTTP status #{status}")
      end
    end

    assert HTTP.error_handler({:error, :closed}) == {:failure, :closed}
    assert HTTP.error_handler({:ok, %{status: 503}}) == :success
  end

  test "a 403 fails only with Retry-After in an adaptive circuit", %{id: id} do
    for {adaptive, failures} <- [true: 1, false: 0], id = "#{id}-#{adaptive}" do
      Brama.register(id, adaptive: adaptive)

      for headers <- [[], [{"retry-after", "1"}]] do
        result = {:ok, %{status: 403, headers: headers}}
        assert Brama.call(id, fn -> result end, error_handler: &HTTP.error_handler/1) == result
        assert Classifier.of_verdict(HTTP.error_handler(result)).details == %{}
      end

      assert stored(id)["totals"]["failures"] == failures
    end
  end

  defp build(%{"cause" => cause} = tree),
    do: Map.put(build(Map.delete(tree, "cause")), :cause, build(cause))

  defp build(%{"kind" => "group", "members" => members}), do: Enum.map(members, &build/1)

  defp build(%{"kind" => kind} = tree) do
    case kind do
      "plain" ->
        %RuntimeError{}

      "http" ->
        %{status: tree["status"], code: tree["code"], retry_after_ms: tree["retry_after_ms"]}

      "grpc" ->
        exception(GRPC.RPCError, status: %{"NOT_FOUND" => 5, "UNAVAILABLE" => 14}[tree["code"]])

      "sql" ->
        %{postgres: %{pg_code: tree["sqlstate"], severity: tree["severity"]}}

      "timeout" ->
        %{reason: :timeout}

      "network" ->
        %{reason: :econnrefused}

      "cancelled" ->
        {:exit, :shutdown}

      "rejected" ->
        {:error, %{identifier: "a", state: :open, failure_count: 5, retry_after: 1}}
    end
  end

  defp facts(error), do: Classifier.of_verdict({:failure, error}).facts
  defp stripe(code, extra), do: %{__struct__: Stripe.Error, code: code, extra: extra}
  defp exception(module, fields), do: Map.new([__struct__: module, __exception__: true] ++ fields)

  defp items(all_facts) do
    cutoff = {Clock.now() - 600_000, 0}
    add = &Outcomes.add(&2, %Outcome{kind: :failures, class: "a", facts: &1}, %View{}, cutoff)

    {items, _} =
      all_facts |> Enum.reduce(%Outcomes{}, add) |> Outcomes.take(%View{}, true, cutoff)

    Enum.map(items, &elem(&1, 1))
  end

  defp stored(id) do
    :ok = Brama.flush(30_000)
    JSON.decode!(elem(brama(["status", id, "--json"]), 0))["circuit"]
  end

  @keys ~w(__struct__ status code headers body response error errors reason retry_after write_errors
 severity message)a
  @leaves [
            nil,
            5,
            404,
            1.0e308,
            10 ** 400,
            "",
            "A",
            "1e999",
            "retry-after",
            <<255>>,
            <<?<, 1::1>>
          ] ++
            [~s({"a": 1e999}), "<Code>", ~c"{", ~c"<€", :error, :timeout, GRPC.RPCError, {}, []]

  defp any_term(depth) do
    inner = fn -> for _ <- 1..:rand.uniform(4), do: any_term(depth - 1) end

    case if(depth > 0, do: :rand.uniform(6)) do
      1 -> List.to_tuple(inner.())
      2 -> inner.() ++ any_term(0)
      kind when kind in 3..4 -> Map.new(inner.(), &{Enum.random(@keys), &1})
      _ -> Enum.random(@leaves)
    end
  end
end
