defmodule Brama.Admission.Advice.Backlog do
  @moduledoc false
  # Spreads the times at which rejected calls retry.
  #
  # An adaptive circuit *sheds* calls while its dependency is overloaded or down: it rejects a part
  # of them. If 1,000 rejected jobs were all told to retry in 3 s, they would return together and be
  # rejected again. So each rejection takes the next place in an imaginary queue, the *backlog*, and
  # is told to return when its turn comes.
  #
  # A node of the cluster sends three durations: a basic time to retry, the *spacing* between two
  # places, and the maximum length of the backlog. A call is told the basic time, plus one spacing
  # for each place ahead of it. For example, the basic time is 3 s, the spacing is 100 ms, and many
  # jobs are rejected at once. The first is told 3 s, the second 3.1 s, and the 51st 3 + 50 × 0.1 =
  # 8 s.
  #
  # The basic time is also multiplied by a random 0.5 to 1.5. The backlog shrinks as time passes. If
  # it grows beyond its maximum length, it begins again as an empty one.
  #
  # The result is only a hint: a call that comes earlier can still be admitted.
  #
  # See "Shedding" in docs/internals/protocol.md.

  alias Brama.Base.Clock

  @typedoc """
  The end of the backlog, which is its next free place, as a time of `Brama.Base.Clock`.
  """
  @type t :: integer()

  @spec new() :: t()
  def new, do: Clock.now()

  @doc """
  The milliseconds after which one more shed call should retry, and the longer backlog. The map
  `shedding` has the node's `spacing` and `max_backlog`. `retry_after` is the basic time.
  """
  @spec spread(t(), map(), non_neg_integer()) :: {non_neg_integer(), t()}
  def spread(backlog, %{spacing: nil}, retry_after), do: {retry_after, backlog}

  def spread(backlog, shedding, retry_after) do
    ahead = Clock.left(backlog)
    ahead = if ahead > shedding.max_backlog, do: 0, else: ahead

    {ahead + ceil(retry_after * (0.5 + :rand.uniform())),
     Clock.deadline(ahead + shedding.spacing)}
  end
end
