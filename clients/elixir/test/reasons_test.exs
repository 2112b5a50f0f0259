defmodule Brama.ReasonsTest do
  # An error's text stays in its VM.
  use ExUnit.Case

  import Brama.TestNode
  import ExUnit.CaptureLog

  alias Brama.Outcome
  alias Brama.Outcome.Classifier

  @marker "MARKER4711"

  setup %{line: line} do
    {:ok, _} = restart_client(:cluster)
    %{id: "reasons-#{line}"}
  end

  test "a node gets the refusal, and no byte of a text", %{id: id} do
    url = ~c"http://127.0.0.1:#{refusing_port()}/bot:#{@marker}/send"
    {:error, refused} = :httpc.request(url)
    wrapper = %Brama.Error{message: "cannot get #{url}", reason: refused}
    http = [error_handler: &Brama.HTTP.error_handler/1]
    own = [error_handler: fn {:error, reason} -> {:failure, reason} end]
    Brama.register(id, max_attempts: nil)

    sent =
      record_sent(fn ->
        for {work, opts, reason} <- [
              {fn -> :httpc.request(url) end, [], "failed_connect: econnrefused"},
              {fn -> :httpc.request(url) end, http, "failed_connect: econnrefused"},
              {fn -> raise wrapper end, [], "Brama.Error: econnrefused"},
              {fn -> raise wrapper end, [classify: fn _ -> :own end],
               "Brama.Error: econnrefused"},
              {fn -> {:error, [wrapper, RuntimeError.exception(@marker)]} end, [],
               "econnrefused"},
              {fn -> {:ok, %{status: 503, headers: [], body: @marker}} end, http,
               "HTTP status 503"},
              {fn -> {:error, @marker} end, [], "error"},
              {fn -> exit({:shutdown, @marker}) end, [], "shutdown"},
              {fn -> {:error, @marker} end, own, "error"},
              {fn -> raise @marker end, [], "RuntimeError"},
              {fn -> throw(@marker) end, [], "error"}
            ] do
          try do: Brama.call(id, work, opts), catch: (_, _ -> :raised)
          assert stored(id)["last_reason"] == reason
        end

        {:ok, permit} = Brama.acquire(id)
        Brama.release(permit, Brama.HTTP.error_handler({:error, @marker}))
        Brama.failure(id, reason: %{reason: @marker})
        assert stored(id)["last_reason"] == "error"
      end)

    assert sent =~ "econnrefused"
    refute sent =~ @marker
  end

  test "a node gets a stated reason, and a text on request", %{id: id} do
    Brama.register(id, max_attempts: nil)
    Brama.failure(id, reason: "over the quota")
    assert stored(id)["last_reason"] == "over the quota"
    Brama.call(id, fn -> {:ok, 0} end, error_handler: fn _ -> {:failure, "empty"} end)
    assert stored(id)["last_reason"] == "empty"
    Brama.call(id, fn -> {:error, "chosen"} end, reason: &"#{&1} token=SECRET")
    assert stored(id)["last_reason"] == "chosen token=***"
    Brama.call(id, fn -> {:error, :not_found} end)
    assert stored(id)["last_reason"] == "not_found"

    restart_client(:cluster, reasons: :text)
    Brama.call(id, fn -> {:error, "#{@marker} token=SECRET"} end)
    assert stored(id)["last_reason"] == "#{@marker} token=***"
  end

  test "rejections and the log have the error of their own VM", %{id: id} do
    for mode <- [:standalone, :cluster],
        {error, reason, text} <- [
          {"#{@marker} token=SECRET", "#{@marker} token=***", "#{@marker} token=***"},
          {{:lookup, @marker}, {:lookup, @marker}, ~s({:lookup, "#{@marker}"})}
        ] do
      restart_client(mode)
      id = "#{id}-#{:erlang.phash2(error)}"
      Brama.register(id, max_attempts: 1)
      Brama.call(id, fn -> {:error, error} end)

      log =
        capture_log(fn ->
          assert {:error, %{reason: ^reason, reason_text: ^text}} = Brama.call(id, &flunk/0)
          Brama.status(id)
          :sys.get_state(Brama.RejectionLog, :infinity)
        end)

      assert log =~ "The last failure in this VM: #{text}"
    end
  end

  test "an old error passes neither for that of another VM, nor into the log", %{id: id} do
    Brama.register(id)
    Brama.call(id, fn -> {:error, {:lookup, @marker}} end)
    assert {:ok, %{reason: {:lookup, @marker}}} = Brama.status(id)

    :sys.replace_state(Brama.ConnectionManager.whereis({nil, id}), fn circuit ->
      %{
        circuit
        | reasons:
            for(entry <- circuit.reasons, do: %{entry | failed_at: entry.failed_at - 61_000})
      }
    end)

    assert {_, 0} = brama(["open", id, "--reason", "lookup"])

    log =
      capture_log(fn ->
        eventually(fn -> match?({:error, %{reason: "lookup"}}, Brama.call(id, fn -> :ok end)) end)
        Brama.status(id)
        :sys.get_state(Brama.RejectionLog, :infinity)
      end)

    assert log =~ "rejects calls"
    refute log =~ @marker
  end

  test "declined cards, duplicate keys and throttling keep their meanings", %{id: id} do
    Brama.register(id, adaptive: true)
    card = exception(Stripe.Error, extra: %{http_status: 402}, code: :expired_card)
    Brama.call(id, fn -> {:error, card} end)
    Brama.call(id, fn -> {:error, exception(Postgrex.Error, postgres: %{pg_code: "23505"})} end)
    assert stored(id)["wrong_requests"] == 2
    # Only its code tells this 400 from a client error.
    Brama.call(id, fn -> {:error, %{status: 400, code: "ThrottlingException"}} end)
    assert %{"wrong_requests" => 2, "totals" => %{"failures" => 3}} = stored(id)
  end

  test "a reason has the type, and what the error states" do
    pool = &exception(DBConnection.ConnectionError, reason: &1, message: &2)

    for {error, reason} <- [
          {exception(Stripe.Error, extra: %{http_status: 402}, code: :expired_card),
           "Stripe.Error: HTTP status 402, expired_card"},
          {exception(BadToken, status: 401), "BadToken: HTTP status 401"},
          {exception(Postgrex.Error, postgres: %{pg_code: "53300"}),
           "Postgrex.Error: SQLSTATE 53300"},
          {exception(MyXQL.Error, mysql: %{code: 1040}), "MyXQL.Error: error 1040"},
          {exception(GRPC.RPCError, status: 14), "GRPC.RPCError: UNAVAILABLE"},
          {exception(Req.TransportError, reason: :nxdomain), "Req.TransportError: nxdomain"},
          {exception(Sync.Error, cause: %KeyError{}), "Sync.Error: caused by KeyError"},
          {pool.(:error, "tcp connect (#{@marker}:5432): connection refused - :econnrefused"),
           "DBConnection.ConnectionError: econnrefused"},
          {pool.(:queue_timeout, @marker), "DBConnection.ConnectionError: queue_timeout"},
          {RuntimeError.exception("Finch was unable to provide a connection"),
           "RuntimeError: checkout_timeout"},
          {{:timeout, {GenServer, :call, [self(), @marker]}}, "timeout"},
          {{:unexpected, 502, "econnrefused"}, "unexpected: HTTP status 502"}
        ] do
      assert Outcome.prepare(Classifier.of_verdict({:failure, error})).reason.sent == reason
    end
  end

  defp exception(module, fields),
    do: Map.merge(%{__struct__: module, __exception__: true, message: @marker}, Map.new(fields))

  defp stored(id) do
    assert Brama.flush(30_000) == :ok
    {json, 0} = brama(["status", id, "--json"])
    JSON.decode!(json)["circuit"]
  end

  # All bytes that this VM gives to TLS meanwhile.
  defp record_sent(fun) do
    tracer = spawn_link(fn -> collect([]) end)
    :erlang.trace_pattern({:ssl, :send, 2}, true, [:global])
    :erlang.trace(:all, true, [:call, tracer: tracer])

    try do
      fun.()
    after
      :erlang.trace(:all, false, [:call])
      :erlang.trace_pattern({:ssl, :send, 2}, false, [:global])
    end

    delivered = :erlang.trace_delivered(:all)
    assert_receive {:trace_delivered, :all, ^delivered}, 30_000
    send(tracer, {:take, self()})
    assert_receive {:sent, bytes}, 30_000
    bytes
  end

  defp collect(bytes) do
    receive do
      {:trace, _, :call, {:ssl, :send, [_socket, data]}} -> collect([bytes, data])
      {:take, test} -> send(test, {:sent, IO.iodata_to_binary(bytes)})
    end
  end
end
