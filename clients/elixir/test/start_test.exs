defmodule Brama.StartTest do
  # What a VM learns while its node is silent or has no quorum. The conformance suite has the cases
  # that need several nodes.
  use ExUnit.Case

  import Brama.TestNode

  alias Brama.Admission.Gate

  @open %{"admit" => "none", "state" => "open", "mode" => %{}}

  test "a first call, its stream and its report leave a node that is silent" do
    {:ok, listener} = :gen_tcp.listen(0, ip: :loopback)
    {:ok, port} = :inet.port(listener)
    {_, 0} = brama(["register", "silent"])
    {_, 0} = brama(["mode", "silent", "forced_open"])

    eventually(fn ->
      restart_client(:cluster, endpoints: "127.0.0.1:#{port},#{settings()[:endpoints]}")
      hd(Brama.Base.Settings.get().endpoints).port == port
    end)

    # No attempt ends by its own deadline.
    Brama.Transport.Nodes.put(extra_wait: 600_000)
    assert {:error, %{cause: :forced}} = Brama.call("silent", &flunk/0)
    assert Brama.flush(30_000) == :ok
    eventually(fn -> Brama.health().connected end)
  end

  test "without a quorum, only the mode of the highest revision decides" do
    restart_client(:cluster, endpoints: "127.0.0.1:#{refusing_port()}")
    Brama.register("heard")
    refute admits_after?(5, @open)
    refute admits_after?(4, %{"admit" => "all"})
    refute admits_after?(9, %{"admit" => "all"}, "another cluster")
    assert admits_after?(6, Map.delete(@open, "mode"))
    assert admits_after?(7, %{@open | "mode" => %{"remaining_ms" => 0}})
    assert admits_after?(7, @open)
    refute admits_after?(8, @open)
  end

  test "a newer revision lifts the mode of the last view" do
    restart_client(:cluster, endpoints: "127.0.0.1:#{refusing_port()}", unreachable_after: 100)
    Brama.register("heard")
    eventually(fn -> Brama.Session.Cluster.get(:offline) end)

    send(
      Gate.lookup({nil, "heard"}).pid,
      {:view, "cluster", Map.put(@open, "revision", 5), :sync}
    )

    refute admits_after?(5, %{"admit" => "all"})
    assert admits_after?(6, %{"admit" => "all"})
  end

  defp admits_after?(revision, view, cluster \\ "cluster") do
    %{pid: pid} = Gate.lookup({nil, "heard"})
    send(pid, {:view_without_quorum, cluster, Map.put(view, "revision", revision)})
    send(pid, :surveyed)
    :sys.get_state(pid, :infinity)
    Brama.call("heard", fn -> :ok end) == :ok
  end
end
