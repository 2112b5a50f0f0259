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
  # rejects no call, and only says how long the offline breaker stays open after such a probe. It
  # follows the calls since the last success, as if the rejected ones had failed.
  #
  # For example, 5 failures open a breaker for 60 s, and the VM calls once a second. The circuit
  # opens at 0 s because of other clients, and the first offline probe is at 55 s. Until this VM has
  # had 5 failures itself, it probes every 5 s: at 55, 60, 65, 70 and 75 s. Then it probes when the
  # own breaker would: at 124 and 184 s.
  #
  # `failures` are the calls that have really failed, and `attempts` those that the own breaker
  # would have admitted. It admits the next call at `probe_at`, or never if that is `nil`. The
  # comparisons rely on a number being smaller than `nil`. `rules` are those of the offline breaker.
  #
  # See "After a failed probe" in docs/internals/protocol.md.

  @long_ago -(2 ** 58)
  # The pause after a failed probe, while a breaker of this VM would admit calls.
  @short_pause 5_000

  defstruct attempts: 0, failures: 0, probe_at: @long_ago, window_until: @long_ago

  @type t :: %__MODULE__{}

  @doc "Counts calls that have failed or were rejected."
  @spec add(t(), :failures | :rejected, pos_integer(), map(), integer()) :: t()
  def add(own, kind, calls, rules, now) do
    own = if kind == :failures, do: %{own | failures: own.failures + calls}, else: own
    if now < own.probe_at, do: own, else: own |> slide(rules, now) |> attempt(calls, rules, now)
  end

  @doc "Counts as many failures at once as open the breaker."
  @spec open(t(), map(), integer()) :: t()
  def open(own, rules, now), do: add(own, :failures, limit(rules), rules, now)

  @doc "The length of an open period of the offline breaker that begins now."
  @spec period(t(), map(), integer()) :: non_neg_integer() | :never
  def period(own, %{expiry: expiry} = rules, now) when is_integer(expiry) do
    left = if own.failures >= limit(rules), do: own.probe_at && own.probe_at - now, else: 0
    min(expiry, max(@short_pause, left))
  end

  def period(_own, _rules, _now), do: :never

  # With only a rule for a rate, the attempts begin again with each window: rare calls never meet
  # it.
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
