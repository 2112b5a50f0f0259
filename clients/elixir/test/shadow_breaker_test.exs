defmodule Brama.ShadowBreakerTest do
  use ExUnit.Case, async: true

  alias Brama.Admission.ShadowBreaker

  @rules %{max_attempts: 5, expiry: 60_000, min_calls: 5, window: 10_000}

  # The circuit opens at 0 s, and the offline breaker is ready for a probe at 55 s.
  defp probes(shadow, rules, gap) do
    {made, _} =
      Enum.flat_map_reduce(0..199_000//gap, {shadow, 55_000}, fn
        now, {shadow, retry_at} when now < retry_at ->
          {[], {ShadowBreaker.add(shadow, :rejected, 1, rules, now), retry_at}}

        now, {shadow, _} ->
          shadow = ShadowBreaker.add(shadow, :failures, 1, rules, now)
          {[div(now, 1000)], {shadow, now + ShadowBreaker.period(shadow, rules, now)}}
      end)

    made
  end

  test "after an inherited opening, probes follow a breaker of the VM" do
    closed = %ShadowBreaker{}
    assert probes(ShadowBreaker.open(closed, @rules, 0), @rules, 1000) == [55, 60, 120, 180]
    assert probes(closed, @rules, 1000) == [55, 60, 65, 70, 75, 124, 184]
    assert length(probes(closed, %{@rules | max_attempts: nil}, 10_000)) == 14
    assert ShadowBreaker.period(closed, %{@rules | expiry: :never}, 0) == :never
  end
end
