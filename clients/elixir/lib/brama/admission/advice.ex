defmodule Brama.Admission.Advice do
  @moduledoc false
  # Computes the time to retry for a call that is rejected after the circuit's open period.
  #
  # Jobs that obey the time to retry of a rejection all return when the circuit's open period ends.
  # Only one of them can be the *probe*, the call that tests whether the dependency is back. If the
  # others were told to retry at once, they would use up their attempts while the probe runs. So
  # their time to retry, the *advice*, grows while rejected calls keep coming.
  #
  # The advice is 0.5 s, plus twice the time since the first of these rejections, and at most 20 s.
  # So the first call is told 0.5 s. A call that comes 1 s later is told 0.5 + 2 × 1 = 2.5 s, and
  # one that comes 4 s later 0.5 + 2 × 4 = 8.5 s. Each result is then multiplied by a random 1 to
  # 1.5.
  #
  # The client remembers the latest moment at which it has told a caller to return. If the next
  # rejection comes more than 1 s after that moment, the advice begins again at 0.5 s.
  #
  # `since` is the first rejection of the current series, and `until` the latest time at which a
  # caller was told to return. The advice is only a hint: a call that comes earlier can still be
  # admitted.
  #
  # See "Advice after the open period" in docs/internals/protocol.md.

  defstruct [:since, :until]

  @type t :: %__MODULE__{since: integer() | nil, until: integer() | nil}

  # In milliseconds: the first advice, the end of its growth, and the time after `until` from which
  # the advice begins again.
  @shortest 500
  @longest 20_000
  @idle 1_000

  @doc "The milliseconds to advise for a call that is rejected at `now`, and the updated advice."
  @spec next(t(), integer()) :: {pos_integer(), t()}
  def next(%{until: until}, now) when until == nil or now > until + @idle,
    do: next(%__MODULE__{since: now, until: now}, now)

  def next(advice, now) do
    time = round(min(@shortest + 2 * (now - advice.since), @longest) * (1 + :rand.uniform() / 2))
    {time, %{advice | until: max(advice.until, now + time)}}
  end
end
