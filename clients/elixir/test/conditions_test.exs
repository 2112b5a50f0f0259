defmodule Brama.ConditionsTest do
  use ExUnit.Case

  import Brama.TestNode

  test "only a subscriber that asks for updates of the condition learns of a ramp" do
    restart_client(:cluster)
    {:ok, _} = Brama.register("updated", policy: %{ramp_duration_ms: 600_000})
    Brama.failure("updated")
    assert {:ok, %{replicated_condition: :healthy}} = Brama.status("updated")

    for events <- [nil, [:condition_change], [:condition_updated]],
        do: Brama.subscribe(connection: "updated", events: events)

    Brama.TestHelpers.set_state("updated", :half_open)
    eventually(fn -> Brama.call("updated", fn -> :ok end) == :ok end)
    assert_receive {:brama_event, %{event: :condition_updated, data: data}}
    assert %{condition: :limited, subtype: "condition_updated"} = data
    assert {:ok, %{replicated_condition: :limited}} = Brama.status("updated")
    refute_received {:brama_event, %{data: %{condition: :limited}}}
  end
end
