defmodule Brama.OutageTest do
  # What a program and its log learn about an outage.
  use ExUnit.Case

  import Brama.TestNode
  import ExUnit.CaptureLog

  alias Brama.RejectionLog

  test "a status, a subscriber and the log tell the stop of an adaptive circuit" do
    restart_client(:cluster)
    {:ok, _} = Brama.register("stop", adaptive: true, max_attempts: nil)
    Brama.subscribe(connection: "stop", events: [:condition_change])
    fail = fn -> Brama.call("stop", fn -> {:error, "private"} end) end

    log =
      capture_log(fn ->
        eventually(fn -> fail.() && heard?(:down) end)
        eventually(fn -> match?({:error, %{reason: "private", cause: :shedding}}, fail.()) end)
        assert {:ok, %{state: :closed, condition: :down}} = Brama.status("stop")
        eventually(fn -> Brama.call("stop", fn -> :ok end) && heard?(:healthy) end)
        eventually(fn -> Enum.all?(circuits(), &(&1.logged == nil)) end)
      end)

    assert log =~
             ~r/circuit stop rejects calls \(shedding\): the dependency.*stop admits calls again/s

    assert log =~ "The last failure in this VM: private"
  end

  test "only subscribers that ask for conditions get them, also without a cluster" do
    for mode <- [:cluster, :standalone] do
      restart_client(mode)
      {:ok, _} = Brama.register("asks")
      Brama.subscribe(connection: "asks")
      Brama.subscribe(connection: "asks", events: [:condition_change])

      if mode == :cluster do
        for name <- ["metrics_only", "normal"], do: {_, 0} = brama(["mode", "asks", name])

        assert {next_event(), next_event()} ==
                 {{:condition_change, :forced}, {:condition_change, :healthy}}
      end

      Brama.open_circuit!("asks")

      assert Enum.sort([next_event(), next_event()]) == [
               circuit_opened: :down,
               condition_change: :down
             ]

      assert {:ok, %{condition: :down}} = Brama.status("asks")
      refute_received {:brama_event, _}
      Brama.unsubscribe()
    end
  end

  test "the log learns the end of a ramp without a call" do
    restart_client(:cluster)
    {:ok, _} = Brama.register("ramp", policy: %{ramp_duration_ms: 1_000})
    Brama.open_circuit!("ramp")
    {:error, _} = Brama.call("ramp", &flunk/0)
    Brama.TestHelpers.set_state("ramp", :half_open)
    eventually(fn -> Brama.call("ramp", fn -> :ok end) == :ok end)
    eventually(fn -> Enum.all?(circuits(), &(&1.logged == nil)) end)
  end

  test "the log is bounded, and comes to be true" do
    restart_client(:standalone)

    log =
      capture_log(fn ->
        for _ <- 1..5, do: {reject("flapping"), Brama.reset_circuit!("flapping")}
        for number <- 1..100, do: reject("#{number}")
        Brama.reset_circuit!("1")
        eventually(fn -> length(circuits()) == 101 end)
        send(RejectionLog, :period)
        circuits()
      end)

    lines = for [_, line] <- Regex.scan(~r/Brama: (.*)/, log), do: line
    assert [first, "the circuit flapping admits calls again" | _] = lines
    assert first =~ "the circuit flapping rejects calls (open): "

    assert Enum.drop(lines, 20) == [
             "82 more circuits reject calls",
             "the circuit 1 admits calls again"
           ]
  end

  defp reject(id) do
    Brama.register(id)
    Brama.open_circuit!(id)
    {:error, _} = Brama.call(id, &flunk/0)
    Brama.status(id)
  end

  defp circuits, do: Map.values(:sys.get_state(RejectionLog, :infinity).circuits)

  defp heard?(condition) do
    receive do
      {:brama_event, %{event: :condition_change, data: %{condition: ^condition}}} -> true
    after
      0 -> false
    end
  end

  defp next_event do
    assert_receive {:brama_event, %{event: event, data: data}}
    {event, data[:condition]}
  end
end
