defmodule Brama.IsolationTest do
  # Handlers, subscribers and crashes do not reach the calls.
  use ExUnit.Case, parameterize: [%{mode: :standalone}, %{mode: :cluster}]

  import Brama.TestHelpers
  import Brama.TestNode

  setup %{mode: mode} do
    {:ok, _} = restart_client(mode)
    on_exit(fn -> :ok = reset() end)
  end

  test "handlers can read the status of circuits that fail at the same time" do
    Enum.each(["a", "b"], &Brama.register/1)
    test = self()

    attach([[:brama, :connection, :failure]], fn _, _, _, _ ->
      send(test, {:waiting, self()})
      receive do: (:go -> send(test, Enum.map(["a", "b"], &Brama.status/1)))
    end)

    tasks = for id <- ["a", "b"], do: Task.async(fn -> Brama.failure(id) end)
    for %{pid: pid} <- tasks, do: assert_receive({:waiting, ^pid})
    for %{pid: pid} <- tasks, do: send(pid, :go)
    for _ <- tasks, do: assert_receive(ok: %{failure_count: 1}, ok: %{failure_count: 1})
    Task.await_many(tasks, :infinity)
  end

  test "a handler that hangs stops no call and no report" do
    test = self()

    attach([[:brama, :connection, :circuit_opened]], fn _, _, _, _ ->
      send(test, :hanging)
      Process.sleep(:infinity)
    end)

    for id <- ["a", "b"], do: Brama.call(id, fn -> {:error, :down} end, max_attempts: 1)
    assert_receive :hanging
    assert Brama.flush(30_000) == :ok
    for id <- ["a", "b"], do: assert({:error, %{state: :open}} = Brama.call(id, &flunk/0))
  end

  test "a success costs the same after a large error, and beside subscribers of other circuits" do
    Brama.register("pay")
    before = reductions()
    for _ <- 1..300, opts <- [[connection: "other"], [scope: "other"]], do: Brama.subscribe(opts)
    Brama.failure("pay", reason: Map.new(1..5_000, &{&1, [&1]}))
    assert reductions() < 2 * before
    assert :erts_debug.flat_size(Brama.Admission.Gate.lookup({nil, "pay"})) < 500
  end

  test "a filter that hangs has a bounded backlog, and does not delay unsubscribe" do
    Brama.register("pay")
    {:ok, pid} = Brama.subscribe(filter: fn _ -> Process.sleep(:infinity) end)
    for _ <- 1..12_000, do: Brama.success("pay")
    assert {_, length} = Process.info(pid, :message_queue_len)
    assert length <= 10_000
    assert Brama.unsubscribe(pid) == :ok
    refute Process.alive?(pid)
  end

  test "a circuit keeps its state and options when processes are killed" do
    Brama.register("pay")
    Brama.configure("pay", max_attempts: 2)
    Brama.open_circuit!("pay")

    for name <- [
          nil,
          Brama.Circuits,
          Brama.ConnectionManager,
          Brama.Subscribers,
          Brama.Callers,
          Brama.Stalls
        ] do
      circuit = Brama.ConnectionManager.whereis({nil, "pay"})
      pid = if name, do: Process.whereis(name), else: circuit
      Process.exit(pid, :kill)
      eventually(fn -> Process.whereis(name || Brama.Circuits) not in [nil, pid] end)
      eventually(fn -> restarted?() end)
      assert {:ok, %{state: :open, max_attempts: 2}} = Brama.status("pay")
      refute Brama.available?("pay")
    end

    Brama.close_circuit!("pay")
    assert Brama.available?("pay")
  end

  test "an identifier that is not UTF-8 has its events" do
    id = <<?a, 255>>
    Brama.register(id)
    Brama.subscribe(connection: id)
    Brama.open_circuit!(id)
    assert_receive {:brama_event, %{event: :circuit_opened, connection: ^id}}
  end

  test "the reset of one circuit leaves the others" do
    Enum.each(["a", "b"], &Brama.register/1)
    assert reset("a") == :ok
    assert [{:error, :not_found}, {:ok, _}] = Enum.map(["a", "b"], &Brama.status/1)
  end

  # A supervisor answers only between its restarts.
  defp restarted? do
    groups = for {_, pid, :supervisor, _} <- Supervisor.which_children(Brama.Supervisor), do: pid

    Enum.all?(
      Enum.flat_map(groups, &Supervisor.which_children/1),
      &(is_pid(elem(&1, 1)) and Process.alive?(elem(&1, 1)))
    )
  end

  defp reductions do
    Enum.min(
      for _ <- 1..20 do
        {_, before} = Process.info(self(), :reductions)
        Brama.call("pay", fn -> :ok end)
        elem(Process.info(self(), :reductions), 1) - before
      end
    )
  end
end
