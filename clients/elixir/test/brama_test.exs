defmodule BramaTest do
  # What is the same with and without a cluster.
  use ExUnit.Case, parameterize: [%{mode: :standalone}, %{mode: :cluster}]

  import Brama.TestHelpers
  import Brama.TestNode

  doctest Brama

  setup %{mode: mode} do
    {:ok, _} = restart_client(mode)
    on_exit(fn -> :ok = reset() end)
  end

  test "an unknown circuit is not found" do
    refute Brama.available?("pay")
    assert Brama.unregister("pay") == :ok

    for function <-
          ~w(success failure status configure open_circuit! close_circuit! reset_circuit!)a,
        do: assert(apply(Brama, function, ["pay", []]) == {:error, :not_found})
  end

  test "a name is a pair, and keeps its terms" do
    assert {:ok, %{identifier: :b, scope: "a"}} =
             Brama.register(:b, scope: "a", metadata: %{tier: 1})

    assert {:error, :already_registered} = Brama.register("b", scope: "a")

    for name <- ["a:b", "b", "ż/ ?#%"] do
      assert {:ok, _} = Brama.register(name)
      assert :ok = Brama.open_circuit!(name)
      refute Brama.available?(name)
    end

    assert {:ok, %{state: :closed, metadata: %{tier: 1}}} = Brama.status(:b, scope: "a")
  end

  test "the next call sees the effect of a report" do
    Brama.register("pay", max_attempts: 3)

    for _ <- 1..5 do
      assert Enum.count(1..50, fn _ -> Brama.available?("pay") && Brama.failure("pay") end) == 3
      Brama.close_circuit!("pay")
      assert Brama.available?("pay")
      Brama.failure("pay")
      refute Brama.available?("pay")
      set_state("pay", :half_open)
      assert Brama.available?("pay")
      Brama.success("pay")
      assert elsewhere(fn -> Brama.available?("pay") end)
    end
  end

  test "a process keeps its probe, also for a guarded call" do
    Brama.register("pay")
    set_state("pay", :half_open)
    assert Brama.available?("pay") and Brama.available?("pay")
    refute elsewhere(fn -> Brama.available?("pay") end)
    assert Brama.call("pay", fn -> {:ok, 1} end) == {:ok, 1}
    assert {:ok, %{state: :closed}} = Brama.status("pay")
  end

  test "the probe of a process that exits is free again" do
    Brama.register("pay", probe_timeout: 3_600_000)
    set_state("pay", :half_open)
    assert elsewhere(fn -> Brama.available?("pay") end)
    assert eventually(fn -> Brama.available?("pay") end)
  end

  test "a call from before the opening is no probe" do
    Brama.register("pay")
    assert Brama.available?("pay")
    elsewhere(fn -> set_state("pay", :half_open) end)
    Brama.success("pay")
    assert {:ok, %{state: :half_open}} = Brama.status("pay")
  end

  test "progressive expiry grows with each opening in a row" do
    Brama.register("pay",
      max_attempts: 1,
      expiry_strategy: :progressive,
      initial_expiry: 20,
      max_expiry: 70
    )

    Brama.subscribe(events: [:circuit_opened])

    for expiry <- [20, 40, 70, 70] do
      eventually(fn -> Brama.available?("pay") end)
      Brama.failure("pay")
      assert next_event().data.expiry == expiry
    end
  end

  test "configure changes only the given options, and refuses invalid ones" do
    Brama.register("pay", backoff_factor: 3, expiry: 9_000)
    assert :ok = Brama.configure("pay", max_attempts: nil)

    assert {:error, %{message: "expiry must" <> _}} =
             Brama.configure("pay", max_attempts: 1, expiry: -1)

    assert {:error, %{message: "policy must" <> _}} = Brama.register("x", policy: %{window: {1}})
    assert_raise Brama.Error, fn -> Brama.call("x", fn -> :ok end, max_attempts: 0) end
    add_failures("pay", 9)
    add_failures("pay", 0)

    assert {:ok, %{state: :closed, failure_count: 9, max_expiry: 90_000} = status} =
             Brama.status("pay")

    assert status.backoff_factor == 3
  end

  test "register refuses an invalid policy, and can be repeated with a valid one" do
    for {opts, text} <- [
          {[policy: %{failure_rate_threshold: 50}], "failure_rate_threshold"},
          {[initial_expiry: 5_000, max_expiry: 1_000], "expiry"}
        ] do
      assert {:error, %Brama.Error{message: message}} = Brama.register("pay", opts)
      assert message =~ text
      assert Brama.call(text, fn -> :done end, opts) == :done
    end

    assert {:ok, %{max_attempts: 2}} = Brama.register("pay", max_attempts: 2, type: :http)
  end

  test "unknown options cause a warning, and no error" do
    for {opts, text} <- [
          {[failure_threshold: 3], "option failure_threshold"},
          {[expiry_ms: 1, window: 1], "option window"},
          {[policy: %{failure_rate_treshold: 0.5}], "no field failure_rate_treshold"},
          {[timeout: "1s"], "timeout must"}
        ] do
      {result, log} = ExUnit.CaptureLog.with_log(fn -> Brama.register(text, opts) end)
      assert {:ok, %{max_attempts: 5}} = result
      assert log =~ text
    end
  end

  test "defaults come from the application and from configure/1", %{mode: mode} do
    restart_client(mode, max_attempts: 7, expiry: 1_234)
    assert {:ok, %{max_attempts: 7, expiry: 1_234}} = Brama.register("a")
    Brama.configure(max_attempts: 2)
    assert {:ok, %{max_attempts: 2, expiry: 1_234}} = Brama.register("b")
    assert {:ok, %{max_attempts: 3}} = Brama.register("c", max_attempts: 3)
    assert {:ok, %{expiry: :never}} = Brama.register("d", expiry: :infinity)
  end

  test "subscribers and telemetry get an event for each step" do
    types =
      ~w(registration success failure circuit_opened circuit_closed circuit_reset connection_unregistered)a

    forward_telemetry(for type <- types, do: [:brama, :connection, type])
    Brama.subscribe()
    Brama.register("pay", max_attempts: 2)
    Brama.success("pay")
    Brama.failure("pay", reason: :first)
    Brama.failure("pay", reason: {:http, 503})
    Brama.close_circuit!("pay")
    Brama.reset_circuit!("pay")
    Brama.unregister("pay")

    for {type, count, reason} <- [
          {:registration, 0, nil},
          {:success, 0, nil},
          {:failure, 1, :first},
          {:circuit_opened, 2, {:http, 503}},
          {:circuit_closed, 2, "Manually closed"},
          {:circuit_reset, 0, "Manually reset"},
          {:connection_unregistered, 0, nil}
        ] do
      assert %{event: ^type, connection: "pay", scope: nil, data: data} = next_event()
      assert {data.failure_count, data.metadata[:reason]} == {count, reason}
      assert_receive {[:brama, :connection, ^type], %{system_time: _}, %{data: ^data}}
    end
  end

  test "subscriptions are independent, and apply their filters" do
    Enum.each(["a", "b"], &Brama.register/1)
    {:ok, all} = Brama.subscribe()
    Brama.subscribe(connection: "a")
    Brama.subscribe(events: [:state_change], filter: fn %{connection: "b"} -> true end)
    Brama.unsubscribe(all)
    Brama.unsubscribe(connection: "a")
    Enum.each(["a", "b"], &Brama.open_circuit!/1)

    assert %{
             event: :state_change,
             connection: "b",
             data: %{previous_state: :closed, new_state: :open}
           } = next_event()

    Brama.unsubscribe()
    refute_received _
  end

  test "a rejected call gets the fallback" do
    Brama.register("pay")
    Brama.open_circuit!("pay", expires_in: 3_600_000)
    assert Brama.call("pay", &flunk/0, fallback: & &1.retry_after) in 3_000_000..3_600_000
    Brama.close_circuit!("pay")
    assert {:ok, %{expiry: 60_000}} = Brama.status("pay")
  end

  test "a permit counts once" do
    {:ok, permit} = Brama.acquire("pay")
    for _ <- 1..2, do: Brama.release(permit, {:failure, <<255, 0>>})
    assert {:ok, %{failure_count: 1}} = Brama.status("pay")
  end

  defp elsewhere(fun), do: fun |> Task.async() |> Task.await(:infinity)

  defp next_event do
    assert_receive {:brama_event, event}
    event
  end
end
