defmodule Brama.FailureTest do
  use ExUnit.Case, async: true

  alias Brama.Admission.{Outcomes, View}
  alias Brama.Outcome
  alias Brama.Outcome.Failure

  test "the errors of :httpc have their classes" do
    {:ok, silent} = :gen_tcp.listen(0, ip: :loopback)
    {:ok, port} = :inet.port(silent)
    get = &:httpc.request(:get, {~c"http://127.0.0.1:#{&1}", []}, [timeout: &2], [])
    assert {:error, late} = get.(port, 50)
    assert Failure.class(late) == :timeout
    assert {:error, refused} = get.(Brama.TestNode.refusing_port(), 30_000)
    assert Failure.class(refused) == :econnrefused
  end

  test "statuses and the codes of gRPC are classes" do
    grpc = &%{__struct__: GRPC.RPCError, status: &1}

    for {error, class} <- [
          {%{status: 503}, 503},
          {%{status_code: 429}, 429},
          {{{~c"HTTP/1.1", 502, ~c"Bad Gateway"}, [], ~c""}, 502},
          {grpc.(4), "timeout"},
          {grpc.(14), "UNAVAILABLE"},
          {"text", nil}
        ],
        do: assert(Failure.class(error) == class)

    assert Failure.unrelated_to_dependency?(
             Map.put(grpc.(1), :message, "The operation was cancelled")
           )

    refute Failure.unrelated_to_dependency?(Map.put(grpc.(1), :message, "by a proxy"))
    refute Failure.unrelated_to_dependency?([:improper | :list])
  end

  test "a malformed response is a failure" do
    {:ok, server} = :gen_tcp.listen(0, ip: :loopback, active: false)
    {:ok, port} = :inet.port(server)

    for answer <- ["HTTP/1.1 200 OK\r\ncontent-length: x\r\n\r\n", "HTTP/1.1 OK\r\n\r\n"] do
      request = Task.async(fn -> :httpc.request(~c"http://127.0.0.1:#{port}") end)
      {:ok, socket} = :gen_tcp.accept(server)
      {:ok, _} = :gen_tcp.recv(socket, 0)
      :gen_tcp.send(socket, answer)
      :gen_tcp.close(socket)
      assert {:error, error} = Task.await(request, :infinity)
      refute Failure.unrelated_to_dependency?(error)
    end
  end

  test "an exception with a status keeps its message if the network has caused it" do
    {:error, refused} = :gen_tcp.connect(~c"127.0.0.1", Brama.TestNode.refusing_port(), [])
    assert Failure.without_body(%Brama.Error{status: 500, reason: refused}) == nil
    assert Failure.without_body(%Brama.Error{status: 500}) == "Brama.Error: HTTP 500"
    assert Failure.without_body(%{status: 504, reason: :timeout, detail: "IBAN"}) == "HTTP 504"
  end

  test "no count of an item is above the limit of the protocol" do
    add =
      &Outcomes.add(
        &2,
        %Outcome{kind: :successes, count: &1},
        %View{},
        {Brama.Base.Clock.now() - 600_000, 0}
      )

    outcomes = Enum.reduce([999_999_999, 2, 1_500_000_000], %Outcomes{}, add)
    assert Outcomes.count(outcomes.items) == 2_500_000_001
    assert Enum.all?(outcomes.items, &(&1.summary.successes <= 1_000_000_000))
  end
end
