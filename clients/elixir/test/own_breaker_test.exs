defmodule Brama.OwnBreakerTest do
  use ExUnit.Case, async: true

  alias Brama.Admission.OwnBreaker

  @rules %{max_attempts: 5, expiry: 60_000, min_calls: 5, window: 10_000}

  # The circuit opens at 0 s, and the offline breaker is ready for a probe at 55 s.
  defp probes(own, rules, gap) do
    {made, _} =
      Enum.flat_map_reduce(0..199_000//gap, {own, 55_000}, fn
        now, {own, retry_at} when now < retry_at ->
          {[], {OwnBreaker.add(own, :rejected, 1, rules, now), retry_at}}

        now, {own, _} ->
          own = OwnBreaker.add(own, :failures, 1, rules, now)
          {[div(now, 1000)], {own, now + OwnBreaker.period(own, rules, now)}}
      end)

    made
  end

  test "after an inherited opening, probes follow a breaker of the VM" do
    closed = %OwnBreaker{}
    assert probes(OwnBreaker.open(closed, @rules, 0), @rules, 1000) == [55, 60, 120, 180]
    assert probes(closed, @rules, 1000) == [55, 60, 65, 70, 75, 124, 184]
    assert length(probes(closed, %{@rules | max_attempts: nil}, 10_000)) == 14
    assert OwnBreaker.period(closed, %{@rules | expiry: :never}, 0) == :never
  end
end
