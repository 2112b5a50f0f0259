defmodule Brama.FailureTest do
  use ExUnit.Case, async: true

  alias Brama.Circuit.{Outbox, View}
  alias Brama.{Failure, Outcome}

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

    assert Failure.blameless?(grpc.(1))
    refute Failure.blameless?([:improper | :list])
  end

  test "a full pool of poolboy is no failure, unlike another call that times out" do
    exit = &{:timeout, {:gen_server, :call, [:pool, &1, 5_000]}}
    assert Failure.blameless?(exit.({:checkout, make_ref(), true}))
    refute Failure.blameless?(exit.(:query))
  end

  test "no count of an item is above the limit of the protocol" do
    add =
      &Outbox.add(
        &2,
        %Outcome{kind: :successes, count: &1},
        %View{},
        {Brama.Clock.now() - 600_000, 0}
      )

    outbox = Enum.reduce([999_999_999, 2, 1_500_000_000], %Outbox{}, add)
    assert Outbox.outcomes(outbox.items) == 2_500_000_001
    assert Enum.all?(outbox.items, &(&1.summary.successes <= 1_000_000_000))
  end
end
