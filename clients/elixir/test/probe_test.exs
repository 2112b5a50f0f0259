defmodule Brama.ProbeTest do
  # A half-open circuit recovers with long, parallel and nested calls.
  use ExUnit.Case, parameterize: [%{mode: :standalone}, %{mode: :cluster}]

  import Brama.TestHelpers
  import Brama.TestNode

  setup %{mode: mode} do
    {:ok, _} = restart_client(mode)
    on_exit(fn -> :ok = reset() end)
  end

  test "a probe closes the circuit after its timeout, and still admits its inner calls" do
    half_open(probe_timeout: 1_000)

    probe = fn ->
      # Another probe gets the permit.
      {:ok, _} = eventually(fn -> with {:error, _} <- elsewhere(&acquire/0), do: nil end)
      Brama.call("pay", fn -> {:ok, :inner} end)
    end

    assert Brama.call("pay", probe) == {:ok, :inner}
    assert {:ok, %{state: :closed}} = Brama.status("pay")
  end

  test "parallel calls get all permits", %{mode: mode} do
    half_open(policy: %{half_open_max_probes: 3})
    tasks = for _ <- 1..if(mode == :cluster, do: 3, else: 1), do: start_call()
    for %{pid: pid} <- tasks, do: assert_receive({:began, ^pid})
  end

  test "once a rejected sibling has cancelled a probe, siblings wait for the next" do
    half_open([])

    {probe, sibling} = pair()
    assert {:error, %{state: :half_open}} = Task.await(sibling, :infinity)
    delay_rejections(Brama.ConnectionManager.whereis({nil, "pay"}))
    Task.shutdown(probe)
    eventually(fn -> circuit().running.probes == [] end)
    assert Brama.Admission.Siblings.wait?(circuit())

    {probe, %{pid: pid} = sibling} = pair()
    eventually(fn -> circuit().admission.siblings != %{} end)
    Process.sleep(100)
    assert {:error, %{state: :half_open}} = Brama.call("pay", &flunk/0)
    send(probe.pid, :ok)
    assert_receive {:began, ^pid}
    send(pid, :ok)
    assert Task.await_many([probe, sibling], :infinity) == [:ok, :ok]
    assert {:ok, %{state: :closed}} = Brama.status("pay")
  end

  test "a probe that calls its circuit through a server closes it at the second attempt" do
    {:ok, server} = Agent.start_link(fn -> nil end)
    inner = fn -> Agent.get(server, fn _ -> Brama.call("pay", fn -> :ok end) end, :infinity) end

    by_permit = fn ->
      with {:ok, permit} <- acquire(),
           do: tap(inner.(), &Brama.release(permit, Brama.Decorator.default_error_handler(&1)))
    end

    for outer <- [fn -> Brama.call("pay", inner) end, by_permit] do
      half_open([])
      assert {:error, %{state: :half_open}} = outer.()
      assert outer.() == :ok
      assert {:ok, %{state: :closed}} = Brama.status("pay")
    end
  end

  defp half_open(opts) do
    Brama.register("pay", opts ++ [probe_timeout: 600_000])
    set_state("pay", :half_open)
  end

  # Both calls have begun before the circuit decides about the first.
  defp pair do
    pid = Brama.ConnectionManager.whereis({nil, "pay"})
    :sys.suspend(pid)

    [probe, sibling] =
      for _ <- 1..2 do
        task = start_call()
        asked? = &match?({:"$gen_call", {caller, _}, _} when caller == task.pid, &1)
        eventually(fn -> Enum.any?(elem(Process.info(pid, :messages), 1), asked?) end)
        task
      end

    :sys.resume(pid)
    assert_receive {:began, caller} when caller == probe.pid
    {probe, sibling}
  end

  defp start_call do
    test = self()
    work = fn -> send(test, {:began, self()}) && receive(do: (result -> result)) end
    Task.async(fn -> Brama.call("pay", work) end)
  end

  defp acquire, do: Brama.acquire("pay")
  defp circuit, do: :sys.get_state(Brama.ConnectionManager.whereis({nil, "pay"}))

  # The process stays, and so does its permit.
  defp elsewhere(fun), do: Agent.get(elem(Agent.start_link(fun), 1), & &1, :infinity)
end
