defmodule Brama.FastPathTest do
  # Calls that send no message to their circuit must count exactly like those that do.
  use ExUnit.Case

  import Brama.TestNode

  alias Brama.Admission.Callers
  alias Brama.Outcome
  alias Brama.Outcome.Classifier

  @refused {:error, %File.Error{reason: :econnrefused, action: "read", path: "pay"}}

  setup %{line: line} do
    {:ok, _} = restart_client(:cluster)
    %{id: "fast-#{line}"}
  end

  test "totals are exact with concurrent callers", %{id: id} do
    Brama.register(id, max_attempts: 1_000_000)
    results = List.duplicate(@refused, 40) ++ [{:error, :other}, :ok, :ok, :unknown]

    work = fn _ ->
      for _ <- 1..25, result <- results, do: ^result = Brama.call(id, fn -> result end)
    end

    Stream.run(Task.async_stream(1..8, work, max_concurrency: 8, timeout: :infinity))
    assert Brama.flush(30_000) == :ok
    {json, 0} = brama(["status", id, "--json"])
    totals = JSON.decode!(json)["circuit"]["totals"]
    assert %{"failures" => 8_200, "successes" => 400, "ignored" => 200} = totals
  end

  for mode <- [:cluster, :standalone] do
    test "equal failures open the circuit exactly at its threshold, #{mode}", %{id: id} do
      id = register("#{id}-#{unquote(mode)}", unquote(mode), max_attempts: 120)
      for _ <- 1..119, do: assert(Brama.call(id, fn -> @refused end) == @refused)
      assert Brama.call(id, fn -> :ok end) == :ok
      for _ <- 1..120, do: assert(Brama.call(id, fn -> @refused end) == @refused)
      assert {:error, %{state: :open, reason: %File.Error{}}} = Brama.call(id, &flunk/0)
    end
  end

  test "a repeated failure needs no other process, and has its own events", %{id: id} do
    register(id, :standalone, max_attempts: 1_000)
    fail = fn -> catch_error(Brama.call(id, fn -> raise "down" end)) end
    for _ <- 1..2, do: fail.()
    Brama.subscribe(events: [:failure])
    :sys.suspend(circuit(id))

    for count <- 3..5 do
      fail.()
      assert_received {:brama_event, %{data: %{failure_count: ^count, reason: "down"}}}
    end

    :sys.resume(circuit(id))
    assert {:ok, %{failure_count: 5, reason: "down"}} = Brama.status(id)
  end

  test "a burst of failures of one class reports its last reason", %{id: id} do
    register(id, :cluster, max_attempts: 1_000)
    :sys.suspend(Brama.Cluster.Reporter)
    for number <- 1..50, do: Brama.failure(id, reason: "attempt #{number}")
    :sys.resume(Brama.Cluster.Reporter)
    assert {:ok, %{failure_count: 50, reason: "attempt 50"}} = Brama.status(id)
  end

  test "the program's own classifier sees each of many equal failures", %{id: id} do
    register(id, :standalone, max_attempts: 1_000)
    for _ <- 1..5, do: Brama.call(id, fn -> @refused end)
    for _ <- 1..5, do: Brama.call(id, fn -> @refused end, classify: fn _ -> :ignore end)
    assert {:ok, %{failure_count: 5}} = Brama.status(id)
  end

  test "a call leaves the texts of its reason to the report" do
    outcome = Classifier.of_raise(:error, %RuntimeError{message: "token=SECRET"}, %{})
    assert %{text: nil, sent: nil} = outcome.reason
    assert %{text: "token=***", sent: "RuntimeError"} = Outcome.prepare(outcome).reason
  end

  test "a limit that begins counts the running calls, and admits their inner calls", %{id: id} do
    Brama.register(id)
    Brama.close(30_000)
    show(id, %{})
    test = self()
    inner = fn -> Brama.call(id, fn -> :inner end) end
    outer = fn -> send(test, :began) && receive(do: (:go -> inner.())) end

    task =
      Task.async(fn ->
        for _ <- 1..200, do: inner.()
        Brama.call(id, outer)
      end)

    assert_receive :began
    show(id, %{"shedding" => %{}, "limit" => %{"running" => 1, "share" => 1, "rate" => 0}})
    assert {:error, %{cause: :shedding}} = inner.()
    send(task.pid, :go)
    assert Task.await(task, :infinity) == :inner
    assert inner.() == :inner
  end

  test "an idle process leaves the table, and its next call is seen again", %{id: id} do
    register(id, :standalone, drop_limit: 1)
    test = self()

    pid =
      spawn(fn ->
        Brama.call(id, fn -> :ok end)
        send(test, :idle)

        receive do: (:go ->
                       Brama.call(id, fn -> send(test, :began) && Process.sleep(:infinity) end))
      end)

    assert_receive :idle
    assert {Callers.running(), :ets.member(Callers, pid)} == {%{}, false}
    send(pid, :go)
    assert_receive :began
    assert Callers.running() == %{circuit(id) => 1}
    Process.sleep(5)
    Process.exit(pid, :kill)
    eventually(fn -> match?({:ok, %{failure_count: 1}}, Brama.status(id)) end)
  end

  test "a process keeps no gate over a restart of the client", %{id: id} do
    register(id, :standalone, [])
    assert Brama.available?(id)
    restart_client(:standalone)
    refute Brama.available?(id)
  end

  defp register(id, mode, opts) do
    {:ok, _} = restart_client(mode)
    without_stalls()
    {:ok, _} = Brama.register(id, opts)
    id
  end

  defp show(id, fields) do
    view = %{"admit" => "all", "generation" => 9, "revision" => 2 ** 40}
    view = view |> Map.put("report", %{"load" => true}) |> Map.merge(fields)
    Brama.Session.Cluster.set_offline(false)
    send(circuit(id), {:view, Brama.Session.Cluster.get(:id), view, :watch})
    :sys.get_state(circuit(id), :infinity)
  end

  defp circuit(id), do: Brama.ConnectionManager.whereis({nil, id})
end
