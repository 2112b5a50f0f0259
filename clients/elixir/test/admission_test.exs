defmodule Brama.AdmissionTest do
  # Shared slots, the times of rejections, and the siblings of a probe. Most tests give the circuit
  # a view themselves, because a node sends these only to a fleet in trouble.
  use ExUnit.Case

  import Brama.TestNode

  @shedding %{"shedding" => %{"share" => 0}}

  setup %{line: line} do
    {:ok, _} = restart_client(:cluster)
    id = "admission-#{line}-#{System.unique_integer([:positive])}"
    {:ok, _} = Brama.register(id, probe_timeout: 600_000)
    %{id: id}
  end

  test "an outer call shares its slot until inner calls fail, or its generation ends", %{id: id} do
    disconnect()

    for {fields, result, passing} <- [
          {%{}, :ok, 10},
          {%{}, {:error, :down}, 3},
          {%{"classes" => %{"down" => %{"ignored" => true}}}, {:error, :down}, 10},
          {%{"rejection" => %{"down" => true}}, {:error, :down}, 1},
          {%{"generation" => 10}, :ok, 0}
        ],
        timeout <- [:infinity, 600_000] do
      show(id, %{})

      outer = fn ->
        show(id, Map.merge(@shedding, fields))
        Enum.count(1..10, fn _ -> Brama.call(id, fn -> result end) == result end)
      end

      assert Brama.call(id, outer, timeout: timeout) == passing
    end
  end

  test "a call inside one that shares its slot no more shares its own slot", %{id: id} do
    disconnect()
    show(id, %{})
    middle = fn -> show(id, @shedding) && Brama.call(id, fn -> :ok end) end

    Brama.call(id, fn ->
      for _ <- 1..3, do: Brama.call(id, fn -> {:error, :down} end)
      assert Brama.call(id, middle) == :ok
    end)
  end

  test "rejections are spread only with a spacing, and questions move nothing", %{id: id} do
    disconnect()
    rejection = %{"retry_after_ms" => 100, "max_backlog_ms" => 2_500_000}
    retry_delay = fn -> Brama.call(id, &flunk/0, fallback: & &1.retry_after) end
    show(id, Map.put(@shedding, "rejection", rejection))
    assert {retry_delay.(), retry_delay.()} == {100, 100}

    for position <- [0, 1, 2, 0, 1] do
      show(id, Map.put(@shedding, "rejection", Map.put(rejection, "spacing_ms", 1_000_000)))
      refute Brama.available?(id)
      assert retry_delay.() in max(position * 900_000, 50)..(position * 1_000_000 + 150)
    end
  end

  for count <- [4, 30] do
    test "a group of #{count} long calls closes the circuit", %{id: id} do
      Brama.TestHelpers.set_state(id, :half_open)
      cancel_probe(id)
      finish_group(id, unquote(count))
      assert {:ok, %{state: :closed}} = Brama.status(id)
    end
  end

  test "siblings still wait after a new pause of a suspension", %{id: id} do
    sessions = Brama.Session.Cluster.get(:sessions)
    disconnect()
    suspension = &%{"revision" => &1, "sessions" => sessions, "remaining_ms" => 0}
    show(id, %{"suspension" => suspension.(1)})
    cancel_probe(id)
    show(id, %{"suspension" => suspension.(2)})
    finish_group(id, 12)
    assert state(id).breaker == nil
  end

  test "the rejection of a suspended client has the cluster's message, if any", %{id: id} do
    suspension = %{"revision" => 1, "sessions" => Brama.Session.Cluster.get(:sessions)}
    disconnect()
    message = fn -> Brama.call(id, &flunk/0, fallback: &Brama.Status.message/1) end
    show(id, %{"suspension" => suspension})
    assert message.() =~ "has suspended this client"
    show(id, %{"suspension" => Map.put(suspension, "message", "the service shop fails")})
    assert message.() =~ "rejected the call: the service shop fails"
  end

  test "a rejection has the cause of the shedding, if the client knows it", %{id: id} do
    disconnect()

    for {sent, cause} <- [{"quota", :quota}, {"newer", nil}, {nil, nil}] do
      show(id, Map.put(@shedding, "rejection", %{"cause" => sent}))
      assert {:error, %{cause: :shedding, shedding_cause: ^cause}} = Brama.acquire(id)
    end
  end

  test "a stream frees its slot at its first item, and only once", %{id: id} do
    disconnect()
    limit = %{"running" => 1, "share" => 1, "rate" => 0}
    show(id, %{"shedding" => %{"share" => 1}, "limit" => limit})
    {:ok, stream} = Brama.acquire(id)
    assert {:error, %{cause: :shedding}} = Brama.acquire(id)
    Brama.item(stream)
    assert %{running: 0, success_us: latency} = load(id)
    assert latency > 0
    assert {:ok, _next} = Brama.acquire(id)
    Brama.release(stream, :success)
    assert %{running: 1, success_us: ^latency} = load(id)
  end

  test "a stream reports only a timeout that limits its first item", %{id: id} do
    disconnect()
    show(id, %{})
    items = fn -> Stream.map(1..2, & &1) end
    Stream.run(Brama.call(id, items, timeout: 500_000))
    assert %{timeout_ms: 0} = load(id)
    Stream.run(Brama.stream(id, items, timeout: 500_000, stream_timeout: 400_000))
    assert %{timeout_ms: 400_000} = load(id)
  end

  test "offline, only 8 siblings pass beside a hanging probe, and no later call", %{id: id} do
    Brama.TestHelpers.set_state(id, :half_open)
    Brama.close(30_000)
    cancel_probe(id)
    ask = fn -> Brama.acquire(id, timeout: 2_000) end
    [_probe | siblings] = together(id, [fn -> hang(id) end | List.duplicate(ask, 20)])
    Process.sleep(150)
    assert {:error, %{cause: :offline}} = Brama.call(id, &flunk/0)
    results = Task.await_many(siblings, :infinity)
    assert Enum.frequencies_by(results, &elem(&1, 0)) == %{ok: 8, error: 12}
  end

  for count <- [3, 50] do
    test "a group of #{count} calls that cancels late closes the circuit", %{id: id} do
      Brama.TestHelpers.set_state(id, :half_open)
      for _ <- 1..3, do: cancel_round(id, [], 260)
      quick = List.duplicate(fn -> Brama.call(id, fn -> :ok end) end, unquote(count) - 1)
      [probe | _] = tasks = together(id, [fn -> hang(id) end | quick])
      eventually(fn -> map_size(state(id).admission.siblings) == length(quick) end)
      send(probe.pid, :ok)
      assert Enum.uniq(Task.await_many(tasks, :infinity)) == [:ok]
      assert {:ok, %{state: :closed}} = Brama.status(id)
    end
  end

  test "an implied class opens no offline breaker, and renames no failure", %{id: id} do
    disconnect()
    classes = Map.from_keys(~w(404 NOT_FOUND), %{"hold_after" => 0, "implied" => true})
    show(id, %{"classes" => classes, "offline" => %{"failures" => 5}})
    Brama.Session.Cluster.set_offline(true)
    for _ <- 1..10, do: Brama.call(id, fn -> {:error, %{status: 404}} end)
    assert state(id).breaker.state == :closed
    for _ <- 1..5, do: Brama.call(id, fn -> {:error, %{status_code: 503, reason: :NOT_FOUND}} end)
    assert state(id).breaker.state == :open
  end

  test "a user who leaves a probe takes the fallback from nobody", %{id: id} do
    Brama.TestHelpers.set_state(id, :half_open)
    cached = [fallback: fn _ -> {:ok, :cached} end]
    cancel_round(id, [], 260)
    cancel_round(id, cached, 0)
    [_probe | others] = together(id, List.duplicate(fn -> hang(id, cached) end, 30))
    assert Task.await_many(others, 20_000) == List.duplicate({:ok, :cached}, 29)
  end

  test "a fallback that fails does not answer the rejection", %{id: id} do
    Brama.TestHelpers.set_state(id, :half_open)
    cancel_probe(id, fallback: fn _ -> {:error, :busy} end)
    refute state(id).admission.cancellations.trial
  end

  test "after the open period, the retry delay is at least half a second", %{id: id} do
    retry_delay = fn -> Brama.call(id, &flunk/0, fallback: & &1.retry_after) end
    Brama.TestHelpers.set_state(id, :half_open)
    together(id, [fn -> hang(id) end])
    assert retry_delay.() >= 500
    disconnect()
    show(id, %{"admit" => "none", "retry_after_ms" => 600_000})
    assert retry_delay.() in 500_000..600_000
    show(id, %{"admit" => "none", "retry_after_ms" => 0})
    assert retry_delay.() in 500..750
  end

  defp cancel_probe(id, opts \\ []) do
    cancel_round(id, opts, 0)
    assert Brama.Admission.Siblings.wait?(state(id))
  end

  defp cancel_round(id, opts, delay) do
    [probe, sibling] = together(id, List.duplicate(fn -> hang(id, opts) end, 2))
    Task.await(sibling, 20_000)
    if delay == 0, do: delay_rejections(circuit(id)), else: Process.sleep(delay)
    Task.shutdown(probe)
    eventually(fn -> state(id).running.probes == [] end)
  end

  # The probe lasts until the overdue siblings have passed. Each makes an inner call.
  defp finish_group(id, count) do
    test = self()
    work = fn -> send(test, Brama.call(id, fn -> :ok end)) end
    sibling = fn -> Brama.call(id, work, timeout: 6_000) end
    [probe | _] = tasks = together(id, [fn -> hang(id) end | List.duplicate(sibling, count - 1)])
    for _ <- 1..min(count - 1, 8), do: assert_receive(:ok)
    assert map_size(state(id).admission.siblings) == max(count - 9, 0)
    send(probe.pid, :ok)
    assert Enum.uniq(Task.await_many(tasks, :infinity)) == [:ok]
  end

  defp hang(id, opts \\ []), do: Brama.call(id, fn -> receive do: (result -> result) end, opts)

  # All calls have begun, in order, before the circuit decides about the first.
  defp together(id, calls) do
    :sys.suspend(circuit(id))
    tasks = for call <- calls, do: tap(Task.async(call), &await_request(id, &1.pid))
    :sys.resume(circuit(id))
    eventually(fn -> state(id).running.probes != [] end)
    tasks
  end

  defp await_request(id, pid) do
    :erlang.yield()
    {:messages, messages} = Process.info(circuit(id), :messages)
    Enum.any?(messages, &match?({:"$gen_call", {^pid, _}, _}, &1)) or await_request(id, pid)
  end

  defp disconnect do
    Brama.close(30_000)
    Brama.Session.Cluster.set_offline(false)
  end

  defp show(id, fields) do
    view = %{
      "admit" => "all",
      "generation" => 9,
      "revision" => 2 ** 40,
      "report" => %{"load" => true}
    }

    send(circuit(id), {:view, Brama.Session.Cluster.get(:id), Map.merge(view, fields), :watch})
    state(id)
  end

  defp load(id) do
    {[{_, item}], _} = Brama.Admission.Load.state(state(id).reports.load, [{nil, %{}}], 1)
    item.load
  end

  defp circuit(id), do: Brama.ConnectionManager.whereis({nil, id})
  defp state(id), do: :sys.get_state(circuit(id), :infinity)
end
