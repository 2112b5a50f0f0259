defmodule Brama.Admission.Advice.Backlog do
  @moduledoc false
  # Spreads the times at which rejected calls retry.
  #
  # An adaptive circuit *sheds* calls while its dependency is overloaded or down: it rejects a part
  # of them. If 1,000 rejected jobs were all told to retry in 3 s, they would return together and be
  # rejected again. So each rejection takes the next place in an imaginary queue, the *backlog*, and
  # is told to return when its turn comes.
  #
  # The node states the numbers. For example, with a time to retry of 3 s and a spacing of 100 ms,
  # the first of a burst of jobs is told about 3 s, the second 3.1 s, and the 51st 8 s. The 3 s are
  # multiplied by a random 0.5 to 1.5. A backlog that exceeds the node's maximum begins again at 0.
  #
  # The result is only advice, and delays no admission.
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
  The milliseconds after which one more shed call should retry, and the longer backlog. The map is
  the `shedding` of a `Brama.Admission.View`, which has the node's numbers.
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
