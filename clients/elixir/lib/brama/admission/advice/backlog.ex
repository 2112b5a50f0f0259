defmodule Brama.Admission.Advice.Backlog do
  @moduledoc false
  # Spreads the times at which shed calls retry: "Shedding" in docs/internals/protocol.md.

  alias Brama.Base.Clock

  @typedoc "The time at which all shed calls are back, if they follow their `retry_after`."
  @type t :: integer()

  @spec new() :: t()
  def new, do: Clock.now()

  @doc "The milliseconds after which the next shed call retries, under the `shedding` of a view."
  @spec spread(t(), map(), non_neg_integer()) :: {non_neg_integer(), t()}
  def spread(backlog, %{spacing: nil}, retry_after), do: {retry_after, backlog}

  def spread(backlog, shedding, retry_after) do
    ahead = Clock.left(backlog)
    ahead = if ahead > shedding.max_backlog, do: 0, else: ahead

    {ahead + ceil(retry_after * (0.5 + :rand.uniform())),
     Clock.deadline(ahead + shedding.spacing)}
  end
end
