defmodule Brama.Admission.RetryDelay.Backlog do
  @moduledoc false
  # Spreads out the retries of calls that load shedding rejects, so that they do not all return at
  # once. Each call is told a time behind those that were rejected before it. See "Shedding" in
  # docs/internals/protocol.md.

  alias Brama.Base.Clock

  @typedoc "The end of the backlog, as a time of `Brama.Base.Clock`."
  @type t :: integer()

  @spec new() :: t()
  def new, do: Clock.now()

  @doc "The milliseconds to retry for one more shed call. `retry_after` is the base time."
  @spec spread(t(), map(), non_neg_integer()) :: {non_neg_integer(), t()}
  def spread(backlog, %{spacing: nil}, retry_after), do: {retry_after, backlog}

  def spread(backlog, shedding, retry_after) do
    ahead = Clock.left(backlog)
    ahead = if ahead > shedding.max_backlog, do: 0, else: ahead

    {ahead + ceil(retry_after * (0.5 + :rand.uniform())),
     Clock.deadline(ahead + shedding.spacing)}
  end
end
