defmodule Brama.StreamTest do
  # Streams and bodies in the calling process. The conformance suite checks their reports.
  use ExUnit.Case

  import Brama.TestHelpers
  import Brama.TestNode

  @long 600_000

  setup do
    {:ok, _} = restart_client(:standalone)
    without_stalls()
    forward_telemetry([[:brama, :call, :stop]])
    {:ok, _} = Brama.register("chat", probe_timeout: @long)
    :ok
  end

  test "a call ends with the stream that it returns, and the result keeps its shape" do
    for wrap <- [& &1, &{:ok, &1}, &{:ok, &1, %{}}, &{:ok, response(200, &1)}] do
      result = Brama.call("chat", fn -> wrap.(Stream.take(1..9, 3)) end)
      assert %Stream{} = stream = Brama.Outcome.Lazy.part(result)
      assert result == wrap.(stream)
      assert Enum.to_list(stream) == [1, 2, 3]
      assert outcomes() == [:success]
    end
  end

  test "five broken streams open the circuit, and their errors reach the reader" do
    for _ <- 1..5 do
      {:ok, %{body: body}} = Brama.call("chat", fn -> {:ok, response(200, broken())} end)
      assert_raise RuntimeError, "cut", fn -> Stream.run(body) end
      assert outcomes() == [:failure]
    end

    assert {:error, %{cause: :open, shedding_cause: nil}} = Brama.stream("chat", &flunk/0)
  end

  test "an error item is one failure, and the reader gets it" do
    items = [{:ok, 1}, {:error, %{__struct__: GRPC.RPCError, status: 14}}, {:trailers, %{}}]
    {:ok, stream} = Brama.call("chat", fn -> {:ok, Stream.map(items, & &1)} end)
    assert Enum.to_list(stream) == items
    assert outcomes() == [:failure]
  end

  test "an error response is judged by its headers, and its body stays readable" do
    for opts <- [[], [stream_timeout: @long]] do
      {:ok, %{body: body}} = Brama.stream("chat", fn -> {:ok, response(503, 1..2)} end, opts)
      assert outcomes() == [:failure]
      assert Enum.to_list(body) == [1, 2]
      assert outcomes() == []
    end
  end

  test "only `stream` replaces other enumerable structs" do
    assert Brama.call("chat", fn -> {:ok, 1..2} end) == {:ok, 1..2}
    assert Brama.stream("chat", fn -> {:ok, [1]} end, stream_timeout: @long) == {:ok, [1]}
    assert outcomes() == [:success, :success]
    {:ok, stream} = Brama.stream("chat", fn -> {:ok, 1..2} end)
    assert outcomes() == []
    assert Enum.to_list(stream) == [1, 2]
  end

  test "a reader that stops or raises is no failure, and the stream cleans up once" do
    test = self()
    endless = fn -> Stream.resource(fn -> 1 end, &{[&1], &1}, &send(test, {:closed, &1})) end

    for opts <- [[], [stream_timeout: @long]] do
      assert Enum.take(Brama.call("chat", endless, opts), 2) == [1, 1]
      stream = Brama.call("chat", endless, opts)
      assert_raise RuntimeError, fn -> Enum.each(stream, fn _ -> raise "mine" end) end
      assert outcomes() == [:success, :success]
      for _ <- 1..2, do: assert_received({:closed, 1})
      refute_received _
    end
  end

  test "a reader that is killed is no failure, and its task ends" do
    test = self()
    hangs = Stream.each([1, 2], &if(&1 == 2, do: send(test, self()) && Process.sleep(:infinity)))
    stream = Brama.stream("chat", fn -> hangs end, stream_timeout: @long, drop_limit: 1)
    reader = spawn(fn -> Stream.run(stream) end)
    assert_receive task when is_pid(task)
    monitor = Process.monitor(task)
    Process.sleep(2)
    Process.exit(reader, :kill)
    assert_receive {:DOWN, ^monitor, _, _, _}
    assert_receive {[:brama, :call, :stop], _, %{outcome: :ignored}}
    assert circuit().running.calls == %{}
  end

  test "a probe whose body nobody reads closes the circuit, and the body no longer counts" do
    set_state("chat", :half_open)
    {:ok, %{body: body}} = Brama.call("chat", fn -> {:ok, response(200, broken())} end)
    assert_receive {[:brama, :call, :stop], _, %{outcome: :success}}
    assert_raise RuntimeError, fn -> Stream.run(body) end
    assert {:ok, %{state: :closed, failure_count: 0}} = Brama.status("chat")
    assert circuit().running.calls == %{}
  end

  test "a probe that breaks after its first item opens the circuit again" do
    set_state("chat", :half_open)
    stream = Brama.call("chat", &broken/0)
    assert_raise RuntimeError, fn -> Stream.run(stream) end
    assert {:ok, %{state: :open}} = Brama.status("chat")
  end

  test "calls inside the stream of a probe are admitted" do
    set_state("chat", :half_open)
    pages = Stream.map(1..2, fn page -> Brama.call("chat", fn -> {:ok, page} end) end)
    assert Enum.to_list(Brama.call("chat", fn -> pages end)) == [ok: 1, ok: 2]
    assert {:ok, %{state: :closed}} = Brama.status("chat")
  end

  test "old streams that end well do not hide new failures" do
    {:ok, permit} = Brama.acquire("chat")
    add_failures("chat", 2)
    Brama.item(permit)
    assert {:ok, %{failure_count: 0}} = Brama.status("chat")
    add_failures("chat", 4)
    Brama.release(permit, :success)
    assert {:ok, %{failure_count: 4}} = Brama.status("chat")
  end

  test "`stream_timeout` ends an HTTP body that hangs" do
    url = serve("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n")
    {:ok, stream} = Brama.stream("chat", fn -> get(url) end, stream_timeout: 1_000)
    assert %{reason: "TIMEOUT"} = assert_raise(Brama.Error, fn -> Stream.run(stream) end)
    assert outcomes() == [:failure]
    assert %{reason: "STREAM_ENDED"} = assert_raise(Brama.Error, fn -> Stream.run(stream) end)
  end

  test "a body that is sent to the requesting process can be read with a timeout" do
    url = serve("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n2\r\nhi\r\n0\r\n\r\n")
    {:ok, stream} = Brama.stream("chat", fn -> get(url) end, stream_timeout: @long)
    assert Enum.join(stream) == "hi"
    assert outcomes() == [:success]
  end

  test "a circuit's `stream_timeout` limits the function of a stream, and no plain call" do
    Brama.register("quick", stream_timeout: 1)
    assert Brama.stream("quick", fn -> Process.sleep(:infinity) end) == {:error, :timeout}
    assert Brama.call("quick", fn -> {Process.sleep(20), self()} end) == {:ok, self()}
    assert outcomes() == [:failure, :success]
  end

  test "the time of a slow reader does not count, but a later silence does" do
    silent = Stream.each(1..3, &if(&1 == 3, do: Process.sleep(:infinity)))
    stream = Brama.stream("chat", fn -> silent end, stream_timeout: 1_000)
    read = fn item -> if send(self(), {:read, item}) == {:read, 1}, do: Process.sleep(1_100) end
    assert_raise Brama.Error, fn -> Enum.each(stream, read) end
    assert_received {:read, 2}
    assert outcomes() == [:failure]
  end

  test "`timeout` does not cut a stream that flows" do
    pauses = Stream.each(1..2, &if(&1 == 2, do: Process.sleep(1_100)))
    assert Enum.to_list(Brama.stream("chat", fn -> pauses end, timeout: 1_000)) == [1, 2]
  end

  defp broken, do: Stream.each(1..2, &if(&1 == 2, do: raise("cut")))

  defp response(status, body),
    do: %{__struct__: Tesla.Env, status: status, headers: [], body: body}

  defp circuit, do: :sys.get_state(Brama.ConnectionManager.whereis({nil, "chat"}), :infinity)

  defp outcomes do
    receive do
      {[:brama, :call, :stop], _, %{outcome: outcome}} -> [outcome | outcomes()]
    after
      0 -> []
    end
  end

  # Answers one request, and keeps the connection open until the end of the test.
  defp serve(answer) do
    {:ok, listener} = :gen_tcp.listen(0, ip: :loopback, active: false)
    {:ok, port} = :inet.port(listener)

    server = fn ->
      {:ok, socket} = :gen_tcp.accept(listener)
      {:ok, _request} = :gen_tcp.recv(socket, 0)
      :gen_tcp.send(socket, answer)
      Process.sleep(:infinity)
    end

    start_supervised!({Task, server})
    "http://127.0.0.1:#{port}"
  end

  # Like Req with `into: :self`, this gets the body in the mailbox of the requesting process.
  defp get(url) do
    options = [sync: false, stream: :self]
    {:ok, request} = :httpc.request(:get, {url, []}, [autoretry: 0, ssl: []], options)

    next = fn request ->
      receive do
        {:http, {^request, :stream_start, _headers}} -> {[], request}
        {:http, {^request, :stream, chunk}} -> {[chunk], request}
        {:http, {^request, :stream_end, _headers}} -> {:halt, request}
      end
    end

    {:ok, Stream.resource(fn -> request end, next, &:httpc.cancel_request/1)}
  end
end
