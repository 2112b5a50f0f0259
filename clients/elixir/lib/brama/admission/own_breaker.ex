defmodule Brama.Admission.OwnBreaker do
  @moduledoc false
  # Says when a breaker of this VM alone would probe. See "Own breaker" in
  # docs/internals/mechanisms.md.
  #
  # `failures` have really failed, and `attempts` include the rejected calls that this breaker would
  # have admitted. `probe_at` is `nil` for never, which Elixir orders after all numbers.

  @long_ago -(2 ** 58)
  # The milliseconds between probes while this VM has had too few failures to open a breaker.
  @short_pause 5_000

  defstruct attempts: 0, failures: 0, probe_at: @long_ago, window_until: @long_ago

  @type t :: %__MODULE__{}

  @spec add(t(), :failures | :rejected, pos_integer(), map(), integer()) :: t()
  def add(own, kind, calls, rules, now) do
    own = if kind == :failures, do: %{own | failures: own.failures + calls}, else: own
    if now < own.probe_at, do: own, else: own |> slide(rules, now) |> attempt(calls, rules, now)
  end

  @doc "Adds, in one step, the number of failures that opens the own breaker."
  @spec open(t(), map(), integer()) :: t()
  def open(own, rules, now), do: add(own, :failures, limit(rules), rules, now)

  @doc "The length of an open period of the offline breaker that begins now."
  @spec period(t(), map(), integer()) :: non_neg_integer() | :never
  def period(own, %{expiry: expiry} = rules, now) when is_integer(expiry) do
    left = if own.failures >= limit(rules), do: own.probe_at && own.probe_at - now, else: 0
    min(expiry, max(@short_pause, left))
  end

  def period(_own, _rules, _now), do: :never

  # A rate needs `min_calls` calls in one window, so the count begins again with each window.
  defp slide(own, %{max_attempts: nil} = rules, now)
       when own.attempts < rules.min_calls and now >= own.window_until,
       do: %{own | attempts: 0, window_until: now + rules.window}

  defp slide(own, _rules, _now), do: own

  defp attempt(own, calls, rules, now) do
    own = %{own | attempts: own.attempts + calls}
    probe_at = if is_integer(rules[:expiry]), do: now + rules.expiry
    if own.attempts >= limit(rules), do: %{own | probe_at: probe_at}, else: own
  end

  defp limit(rules), do: rules[:max_attempts] || max(rules[:min_calls] || 1, 1)
end
