defmodule Brama.Admission.RetryDelay do
  @moduledoc false
  # Chooses the `retry_after` of calls that are rejected after the open period has ended.
  #
  # Only one caller can be the probe. If the others retried at once, they would use up their
  # attempts while it runs, so the delay grows for as long as the rejections continue. See "Retry
  # delay" in docs/internals/protocol.md.
  #
  # `since` is the first rejection, and `until` the latest time at which a call was told to retry.

  defstruct [:since, :until]

  @type t :: %__MODULE__{since: integer() | nil, until: integer() | nil}

  # In milliseconds: the first delay, the longest one, and how long after `until` the delay
  # starts over.
  @shortest 500
  @longest 20_000
  @idle 1_000

  @doc "The delay in milliseconds for a call that is rejected at `now`, and the updated state."
  @spec next(t(), integer()) :: {pos_integer(), t()}
  def next(%{until: until}, now) when until == nil or now > until + @idle,
    do: next(%__MODULE__{since: now, until: now}, now)

  def next(state, now) do
    time = round(min(@shortest + 2 * (now - state.since), @longest) * (1 + :rand.uniform() / 2))
    {time, %{state | until: max(state.until, now + time)}}
  end
end
