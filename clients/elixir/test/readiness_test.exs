defmodule Brama.ReadinessTest do
  # When a VM should try its next call. The conformance suite has the cases with real views.
  use ExUnit.Case

  import Brama.TestNode

  alias Brama.Admission.{Gate, Readiness}
  alias Brama.Base.Clock

  setup do
    {:ok, _} = restart_client(:standalone)
    without_stalls()
    {:ok, _} = Brama.register("pay")
    :ok
  end

  test "a question needs no process, and registers nothing" do
    :sys.suspend(circuit())
    assert {Brama.ready_in("pay"), Brama.wait_ready("pay")} == {0, :ok}
    :sys.resume(circuit())
    Brama.open_circuit!("pay", expiry: :never)
    :sys.suspend(circuit())
    assert Brama.ready_in("pay") == 5_000
    assert Brama.wait_ready("pay", timeout: 10) == {:error, :timeout}
    assert Brama.wait_ready("pay", scope: "other") == :ok
    :sys.resume(circuit())
    assert Gate.size() == 1
  end

  test "an open period ends a wait, and the next call is the probe" do
    Brama.open_circuit!("pay", expiry: 50)
    assert Brama.wait_ready("pay", timeout: :infinity) == :ok
    assert {:ok, _permit} = Brama.acquire("pay")
  end

  test "the success of a probe ends the backoff, and wakes each waiter" do
    Brama.TestHelpers.set_state("pay", :half_open)
    {:ok, permit} = Brama.acquire("pay")
    assert Brama.ready_in("pay") == 0
    {:backoff, _cause, ends_at} = Gate.lookup({nil, "pay"}).readiness
    asked_at = Clock.now()
    {:ok, stranger} = Agent.start_link(fn -> Brama.acquire("pay") end)
    assert {:error, %{retry_after: retry_delay}} = Agent.get(stranger, & &1, :infinity)
    assert :atomics.get(ends_at, 1) in (asked_at + retry_delay)..(Clock.now() + retry_delay)

    :atomics.put(ends_at, 1, Clock.deadline(3_600_000))
    waits = start_waits(3)
    Brama.release(permit, :success)
    assert Task.await_many(waits, 30_000) == [:ok, :ok, :ok]
  end

  test "a backoff lasts for half a second to five seconds" do
    ends_at = :atomics.new(1, [])

    for {retry_after, pause} <- [{0, 500}, {1_200, 1_200}, {60_000, 5_000}, {nil, 5_000}] do
      before = Clock.now()
      Readiness.back_off({:backoff, nil, ends_at}, retry_after)
      assert :atomics.get(ends_at, 1) in (before + pause)..(Clock.now() + pause)
    end

    assert Readiness.left({:view, Clock.now()}) == 500
    assert Readiness.left({:breaker, Clock.now()}) == 0
  end

  test "a wait leaves no message, monitor or waiter" do
    Brama.open_circuit!("pay", expiry: :never)
    monitors = Process.info(circuit(), :monitors)
    for timeout <- [0, 1, 20], do: {:error, :timeout} = Brama.wait_ready("pay", timeout: timeout)
    assert waiters() == 0
    for wait <- start_waits(2), do: Task.shutdown(wait, :brutal_kill)
    eventually(fn -> waiters() == 0 end)
    Brama.reset_circuit!("pay")
    assert Process.info(circuit(), :monitors) == monitors
    assert Process.info(self(), [:messages, :monitors]) == [messages: [], monitors: []]
  end

  test "a wait outlasts a crash of its circuit, and ends with the circuit or the client" do
    for {finish, result} <- [
          {fn -> Brama.reset_circuit!("pay") end, :ok},
          {fn -> Brama.unregister("pay") end, :ok},
          {&Brama.close/0, {:error, :closed}},
          {fn -> Application.stop(:brama) end, {:error, :closed}}
        ] do
      Brama.register("pay")
      Brama.open_circuit!("pay", expiry: 3_600_000)
      [wait] = start_waits(1)
      crashed = circuit()
      Process.exit(crashed, :kill)
      eventually(fn -> circuit() != crashed and waiters() == 1 end)
      :ok = finish.()
      assert Task.await(wait, 30_000) == result
    end
  end

  test "without a stream a view ends a wait, and a closed client does not wait" do
    {:ok, _} = restart_client(:cluster, stream: false)
    without_stalls()
    id = "ready-#{System.unique_integer([:positive])}"
    {:ok, _} = Brama.register(id)
    Brama.open_circuit!(id, expiry: 600_000)
    assert Brama.ready_in(id) > 500_000
    wait = Task.async(fn -> Brama.wait_ready(id, timeout: :infinity) end)
    {_, 0} = brama(["close", id])
    assert Task.await(wait, 30_000) == :ok

    Brama.open_circuit!(id, expiry: 600_000)
    Brama.close(30_000)
    assert Brama.wait_ready(id, timeout: :infinity) == {:error, :closed}
    assert Brama.ready_in(id) > 500_000
  end

  test "an invalid timeout raises" do
    for timeout <- [-1, 1.5, "1s"],
        do: assert_raise(ArgumentError, fn -> Brama.wait_ready("pay", timeout: timeout) end)
  end

  defp start_waits(count) do
    waits = for _ <- 1..count, do: Task.async(Brama, :wait_ready, ["pay", [timeout: :infinity]])
    eventually(fn -> waiters() == count end)
    waits
  end

  defp waiters, do: map_size(:sys.get_state(circuit(), :infinity).admission.waiters.monitors)
  defp circuit, do: Brama.ConnectionManager.whereis({nil, "pay"})
end
