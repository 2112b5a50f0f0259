defmodule Brama.Admission.Advice do
  @moduledoc false
  # Computes the time to retry of a call that is rejected after the open period. See "Advice" in
  # docs/internals/mechanisms.md.
  #
  # `since` is the first rejection, and `until` the latest time at which a call was told to return.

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
