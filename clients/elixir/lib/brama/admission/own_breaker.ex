defmodule Brama.Admission.OwnBreaker do
  @moduledoc false
  # Says how long a client without its cluster waits after a failed probe.
  #
  # While the cluster cannot decide, a breaker in this VM does: the *offline breaker*. It can begin
  # open because the shared circuit was open, although this VM has had few failures or none. If its
  # *probe* (the call that tests the dependency) then fails, a whole new open period can be far too
  # long. A VM without Brama might still be calling, and would notice a recovery sooner.
  #
  # So the client keeps a model of the breaker that this VM would have alone, the *own breaker*. It
  # rejects no call, and only says how long the offline breaker stays open after such a probe. The
  # model counts the calls since the last success, and assumes that each rejected call would have
  # failed too.
  #
  # After a failed probe, the offline breaker stays open for 5 s while this client has had too few
  # real failures to open a breaker. Once it has had enough, the offline breaker stays open until
  # the own breaker would probe, and for at least 5 s. It never stays open for longer than the
  # policy's open period.
  #
  # For example, 5 failures open a breaker for 60 s, and the program calls once a second:
  #   - At 0 s, the failures of other clients open the circuit. The calls at 0, 1, 2, 3 and 4 s are
  #     rejected. The model takes them for 5 failures, so it opens at 4 s. It would probe at 4 +
  #     60 = 64 s, and then at 124 s and 184 s.
  #   - At 55 s, the client has lost the cluster, and makes its first probe. All probes fail. They
  #     come 5 s apart, at 55, 60, 65, 70 and 75 s.
  #   - The probe at 75 s is the fifth real failure. So the next probes are those of the model, at
  #     124 s and 184 s.
  #
  # The fields:
  #   - `failures`: the calls that have really failed.
  #   - `attempts`: the failed or rejected calls that the own breaker would have admitted.
  #   - `probe_at`: when the own breaker admits its next call, or `nil` for never. The comparisons
  #     rely on Elixir's order of terms, in which each number is smaller than `nil`.
  #   - `window_until`: for a policy with only a failure rate, when `attempts` returns to 0.
  #
  # The argument `rules` is the policy of the offline breaker. `max_attempts` failures in a row open
  # it for `expiry` ms. A failure rate needs `min_calls` calls within `window` ms.
  #
  # See "After a failed probe" in docs/internals/protocol.md.

  @long_ago -(2 ** 58)
  # The milliseconds between probes while this VM has had too few failures to open a breaker.
  @short_pause 5_000

  defstruct attempts: 0, failures: 0, probe_at: @long_ago, window_until: @long_ago

  @type t :: %__MODULE__{}

  @doc "Counts calls that have failed or were rejected."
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

  # A policy with only a failure rate needs `min_calls` calls within one window of time, so rare
  # calls never open it. To model that, `attempts` returns to 0 at the end of each window in which
  # it has not reached `min_calls`.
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
