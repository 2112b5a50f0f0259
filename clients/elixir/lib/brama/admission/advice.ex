defmodule Brama.Admission.Advice do
  @moduledoc false
  # Computes the time to retry for a call that is rejected after the circuit's open period.
  #
  # Jobs that obey the time to retry of a rejection all return when the circuit's open period ends.
  # Only one of them can be the *probe*, the call that tests whether the dependency is back. If the
  # others were told to retry at once, they would use up their attempts while the probe runs. So
  # their time to retry, the *advice*, grows while rejected calls keep coming.
  #
  # For example, the first such call is told to wait 0.5 s. A call that comes 1 s later is told
  # 2.5 s, and one after 4 s is told 8.5 s. The growth ends at 20 s, and each time is multiplied by
  # a random 1 to 1.5. The advice begins again at 0.5 s if no call has come by 1 s after the latest
  # advised time.
  #
  # `since` is the first rejection of the current series, and `until` the latest time at which a
  # caller was told to return. The advice delays no admission.
  #
  # See "Advice after the open period" in docs/internals/protocol.md.

  defstruct [:since, :until]

  @type t :: %__MODULE__{since: integer() | nil, until: integer() | nil}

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
