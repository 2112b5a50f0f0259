defmodule Brama.Admission.Advice do
  @moduledoc false
  # The time to retry of a call that is rejected after the open period. It grows while rejected
  # callers keep returning: see "Advice after the open period" in docs/internals/protocol.md.

  defstruct [:since, :until]

  @type t :: %__MODULE__{since: integer() | nil, until: integer() | nil}

  @shortest 500
  @longest 20_000
  @idle 1_000

  @doc "The milliseconds for a call that is rejected at `now`."
  @spec next(t(), integer()) :: {pos_integer(), t()}
  def next(%{until: until}, now) when until == nil or now > until + @idle,
    do: next(%__MODULE__{since: now, until: now}, now)

  def next(advice, now) do
    time = round(min(@shortest + 2 * (now - advice.since), @longest) * (1 + :rand.uniform() / 2))
    {time, %{advice | until: max(advice.until, now + time)}}
  end
end
