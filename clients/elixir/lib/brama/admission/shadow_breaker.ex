defmodule Brama.Admission.ShadowBreaker do
  @moduledoc false
  # Models an ordinary in-process breaker, to decide when the offline breaker probes again.
  #
  # The offline breaker can start open because of the cluster's state. Waiting a whole open period
  # after each failed probe could then be slower than a breaker that has seen only this VM's calls.
  # The model never rejects a call. See "Shadow breaker" in docs/internals/protocol.md.
  #
  # `failures` have really failed, and `attempts` include the rejected calls that this breaker would
  # have admitted. `probe_at` is `nil` for never, which Elixir orders after all numbers.

  @long_ago -(2 ** 58)
  # The milliseconds between probes while this VM has had too few failures to open a breaker.
  @short_pause 5_000

  defstruct attempts: 0, failures: 0, probe_at: @long_ago, window_until: @long_ago

  @type t :: %__MODULE__{}

  @spec add(t(), :failures | :rejected, pos_integer(), map(), integer()) :: t()
  def add(shadow, kind, calls, rules, now) do
    shadow = if kind == :failures, do: %{shadow | failures: shadow.failures + calls}, else: shadow

    if now < shadow.probe_at,
      do: shadow,
      else: shadow |> slide(rules, now) |> attempt(calls, rules, now)
  end

  @doc "Adds, in one step, the number of failures that opens the shadow breaker."
  @spec open(t(), map(), integer()) :: t()
  def open(shadow, rules, now), do: add(shadow, :failures, limit(rules), rules, now)

  @doc "The length of an open period of the offline breaker that begins now."
  @spec period(t(), map(), integer()) :: non_neg_integer() | :never
  def period(shadow, %{expiry: expiry} = rules, now) when is_integer(expiry) do
    left =
      if shadow.failures >= limit(rules), do: shadow.probe_at && shadow.probe_at - now, else: 0

    min(expiry, max(@short_pause, left))
  end

  def period(_own, _rules, _now), do: :never

  # A rate needs `min_calls` calls in one window, so the count begins again with each window.
  defp slide(shadow, %{max_attempts: nil} = rules, now)
       when shadow.attempts < rules.min_calls and now >= shadow.window_until,
       do: %{shadow | attempts: 0, window_until: now + rules.window}

  defp slide(shadow, _rules, _now), do: shadow

  defp attempt(shadow, calls, rules, now) do
    shadow = %{shadow | attempts: shadow.attempts + calls}
    probe_at = if is_integer(rules[:expiry]), do: now + rules.expiry
    if shadow.attempts >= limit(rules), do: %{shadow | probe_at: probe_at}, else: shadow
  end

  defp limit(rules), do: rules[:max_attempts] || max(rules[:min_calls] || 1, 1)
end
