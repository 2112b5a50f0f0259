defmodule Brama.Admission.Siblings.Cancellations do
  @moduledoc false
  # Looks for the cause of each cancelled probe. If it is the rejection of a sibling, siblings wait
  # for their probe from then on. See "Siblings" in docs/internals/protocol.md.
  #
  # A probe is named by its monitor. `rejected` has the probes with a rejected sibling, each with
  # the time of the last rejection. `counted` has those whose late round is counted already.

  defstruct rejected: %{}, counted: [], late_rounds: 0, trial: false

  @type t :: %__MODULE__{}

  @typedoc "A probe is `:dropped` if it was cancelled, and counts as a timeout."
  @type ending :: :successes | :failures | :ignored | :cancelled | :dropped

  @cause_window 250
  @max_late_rounds 3

  @doc "A sibling of these probes was rejected. `at` is `nil` if it has a fallback."
  @spec reject(t(), [reference()], integer() | nil) :: t()
  def reject(state, probes, at) do
    newest = fn _probe, old, _new -> max(old || at, at || old) end
    %{state | rejected: Map.merge(state.rejected, Map.from_keys(probes, at), newest)}
  end

  defp recent?(rejected_at, now),
    do: is_integer(rejected_at) and now - rejected_at <= @cause_window

  @doc "A probe has ended while `others` run. Returns whether siblings wait from now on."
  @spec finish(t(), reference(), ending(), [reference()], integer()) :: {boolean(), t()}
  def finish(%{trial: trial?} = state, probe, ending, others, now) do
    {rejected_at, rejected} = Map.pop(state.rejected, probe, :never)
    counted? = probe in state.counted
    state = %{state | rejected: rejected, trial: trial? and counted?}

    cond do
      ending in [:successes, :failures] ->
        {trial? and ending == :successes, %{state | late_rounds: 0, trial: false}}

      ending == :cancelled and recent?(rejected_at, now) ->
        {true, state}

      ending == :ignored or rejected_at == :never or counted? ->
        {false, state}

      true ->
        rounds = rem(state.late_rounds + 1, @max_late_rounds)
        {false, %{state | late_rounds: rounds, trial: rounds == 0, counted: others}}
    end
  end
end
