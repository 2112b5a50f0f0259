defmodule Brama.Admission.Hangs do
  @moduledoc false
  # Tells a caller who has given up on a hanging call from one who has merely left. See "Abandoned
  # calls" in docs/internals/protocol.md.
  #
  # Callers note their successes in atomics, without a message. Times are in milliseconds.

  alias Brama.Permit
  alias Brama.Base.Clock

  @type t :: :atomics.atomics_ref()

  # The longest successes of this period and of the previous one, the end of this period, the last
  # success, and the last cancellation that has counted. The *patience* is the longest abandoned
  # call, which a success after `@patience_at` makes void.
  @longest 1
  @earlier 2
  @period_until 3
  @succeeded_at 4
  @counted_at 5
  @patience 6
  @patience_at 7
  @never -(2 ** 58)

  @shortest_hang 250
  @period 600_000
  # Calls that are cancelled within this time after one that has counted belong to its group.
  @group 50

  @spec new() :: t()
  def new do
    hangs = :atomics.new(7, [])

    for index <- [@period_until, @succeeded_at, @counted_at, @patience_at],
        do: :atomics.put(hangs, index, @never)

    hangs
  end

  @spec note_success(t(), Permit.t()) :: :ok
  def note_success(hangs, permit) do
    now = Clock.now()
    took = if permit.started, do: now - Permit.admitted_at(permit), else: 0
    until = :atomics.get(hangs, @period_until)

    # Only a success begins a period, so an outage erases none.
    if now >= until and
         :atomics.compare_exchange(hangs, @period_until, until, now + @period) == :ok,
       do: :atomics.put(hangs, @earlier, :atomics.exchange(hangs, @longest, 0))

    if took > :atomics.get(hangs, @longest), do: :atomics.put(hangs, @longest, took)
    :atomics.put(hangs, @succeeded_at, now)
  end

  @doc "Whether a call that is cancelled now is a timeout. Only the circuit's process asks."
  @spec counts?(t(), Permit.t()) :: boolean()
  def counts?(hangs, permit) do
    {now, began} = {Clock.now(), Permit.admitted_at(permit)}
    succeeded_at = :atomics.get(hangs, @succeeded_at)
    longest = max(:atomics.get(hangs, @longest), :atomics.get(hangs, @earlier))
    timeout = permit.options[:timeout]

    {least, normal} =
      if succeeded_at == @never,
        do: {timeout, timeout && timeout / 2},
        else: {0.9 * longest, longest}

    least != nil and now - began > max(least, @shortest_hang) and succeeded_at <= began and
      overdue?(hangs, began, normal, now) and now - :atomics.get(hangs, @counted_at) > @group and
      :atomics.put(hangs, @counted_at, now) == :ok
  end

  # A time limit repeats. If callers wait longer and longer, the calls may only be long.
  defp overdue?(hangs, began, normal, now) do
    {ran, patience, patience_at} =
      {now - began, :atomics.get(hangs, @patience), :atomics.get(hangs, @patience_at)}

    first? = :atomics.get(hangs, @succeeded_at) >= patience_at

    if first? or ran > 1.1 * patience + 100 do
      :atomics.put(hangs, @patience, ran)
      :atomics.put(hangs, @patience_at, now)
      first? and ran > 2 * normal
    else
      began >= patience_at and ran > patience / 2
    end
  end
end
