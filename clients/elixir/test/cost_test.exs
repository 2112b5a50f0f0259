defmodule Brama.CostTest do
  # The work that failing calls and idle circuits do not cause.
  use ExUnit.Case

  import Brama.TestNode

  alias Brama.{ConnectionManager, Loud, Outcome}
  alias Brama.Admission.{WorkQueue, Gate, Outcomes, View}
  alias Brama.Cluster.Reporter
  alias Brama.Outcome.Reason

  setup %{line: line} do
    {:ok, _} = restart_client(:cluster)
    %{id: "cost-#{line}"}
  end

  test "1,000 failures of one report prepare one reason", %{id: id} do
    restart_client(:cluster, reasons: :text)
    Brama.register(id, max_attempts: 2_000)
    test = self()
    :sys.suspend(Reporter)

    for number <- 1..1_000 do
      message_of = fn -> "#{send(test, number)} token=SECRET" end
      Brama.call(id, fn -> {:error, %Loud{message_of: message_of}} end)
    end

    refute_received _
    :sys.resume(Reporter)
    assert Brama.flush(30_000) == :ok
    assert {:messages, [1_000]} = Process.info(self(), :messages)
    assert {output, 0} = brama(["status", id])
    assert output =~ "1000 token=***"
    assert {json, 0} = brama(["status", id, "--json"])
    assert json =~ ~r/"failures": ?1000\b/
    assert {:ok, %{reason: %Loud{}, failure_count: 1_000}} = Brama.status(id)
  end

  test "rejected callers get the reason of the failure that has opened the circuit", %{id: id} do
    for mode <- [:cluster, :standalone] do
      {:ok, _} = restart_client(mode)
      Brama.register(id, max_attempts: 3)
      for number <- 1..3, do: Brama.failure(id, reason: {:http, number})
      assert {:error, %{reason: {:http, 3}}} = Brama.call(id, &flunk/0)
    end
  end

  test "the late text of an earlier failure does not replace that reason", %{id: id} do
    Brama.register(id, max_attempts: 3)
    test = self()

    waits = fn ->
      send(test, {:preparing, self()})
      receive do: (:continue -> "first")
    end

    Brama.failure(id, reason: %Loud{message_of: waits})
    assert_receive {:preparing, pid}

    # The reporter is still busy with the first failure when the third begins the hold.
    last = %Loud{message_of: fn -> "last" end}
    for _ <- 2..3, do: Brama.failure(id, reason: last)
    send(pid, :continue)
    assert {:error, %{reason: ^last, reason_text: "last"}} = Brama.call(id, &flunk/0)
  end

  test "an error whose text hangs or kills its process is reported as its type" do
    hangs = %Loud{message_of: fn -> Process.sleep(:infinity) end}
    kills = %Loud{message_of: fn -> Process.exit(self(), :kill) end}

    for error <- [hangs, kills],
        do:
          assert(
            Reason.prepare(%Reason{term: error}, Brama.Base.Clock.deadline(20)).text ==
              "Brama.Loud"
          )
  end

  test "only the newest items that wait keep their errors" do
    outcomes =
      Enum.reduce(1..50, %Outcomes{}, fn generation, outcomes ->
        outcome = %Outcome{
          kind: :failures,
          generation: generation,
          reason: %Reason{term: %Loud{}}
        }

        Outcomes.add(outcomes, outcome, %View{}, Brama.Base.Clock.stamp())
      end)

    {errors, texts} = Enum.split_while(outcomes.items, &is_struct(&1.details.reason))
    assert length(errors) == 8
    assert Enum.all?(texts, &(&1.details.reason == "Brama.Loud"))
  end

  test "regular reports and cleanups wake only circuits with calls", %{id: id} do
    {:ok, _} = restart_client(:cluster, report_interval: 20, cleanup_interval: 20)
    Brama.register(id)
    Brama.register("#{id}-idle")
    [busy, idle] = for name <- [id, "#{id}-idle"], do: ConnectionManager.whereis({nil, name})
    for pid <- [busy, idle], do: eventually(fn -> :sys.get_state(pid).watched end)

    eventually(fn ->
      not List.keymember?(Gate.activity(), true, 2) and :ets.tab2list(WorkQueue) == []
    end)

    # What the reporter and the manager have begun before ends first.
    Enum.each([Reporter, ConnectionManager, idle], &:sys.get_state/1)
    :erlang.trace(idle, true, [:receive])

    for _ <- 1..3 do
      %{reports: %{recorded: before}} = :sys.get_state(busy)
      Brama.call(id, fn -> :ok end)
      eventually(fn -> :sys.get_state(busy).reports.answered > before end)
    end

    refute_received {:trace, ^idle, :receive, {:"$gen_call", _, {:take, _}}}
    refute_received {:trace, ^idle, :receive, {:cleanup, _}}
  end
end
