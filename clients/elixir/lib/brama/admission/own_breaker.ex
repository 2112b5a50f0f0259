defmodule Brama.Admission.OwnBreaker do
  @moduledoc false
  # When a breaker of this VM alone would probe: "After a failed probe" in
  # docs/internals/protocol.md.
  #
  # The breaker follows the calls since the last success, as if the rejected ones had failed.
  # `rules` are the `offline` of a view. A number is smaller than `nil` and `:never`.

  @long_ago -(2 ** 58)
  # The pause after a failed probe, while a breaker of this VM would admit calls.
  @short_pause 5_000

  defstruct attempts: 0, failures: 0, probe_at: @long_ago, window_until: @long_ago

  @type t :: %__MODULE__{}

  @spec add(t(), :failures | :rejected, pos_integer(), map(), integer()) :: t()
  def add(own, kind, calls, rules, now) do
    own = if kind == :failures, do: %{own | failures: own.failures + calls}, else: own
    if now < own.probe_at, do: own, else: own |> slide(rules, now) |> attempt(calls, rules, now)
  end

  @spec open(t(), map(), integer()) :: t()
  def open(own, rules, now), do: add(own, :failures, limit(rules), rules, now)

  @doc "The length of an open period that begins now."
  @spec period(t(), map(), integer()) :: non_neg_integer() | :never
  def period(own, %{expiry: expiry} = rules, now) when is_integer(expiry) do
    left = if own.failures >= limit(rules), do: own.probe_at && own.probe_at - now, else: 0
    min(expiry, max(@short_pause, left))
  end

  def period(_own, _rules, _now), do: :never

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
