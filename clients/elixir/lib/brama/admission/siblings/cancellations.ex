defmodule Brama.Admission.Siblings.Cancellations do
  @moduledoc false
  # Learns from cancelled probes whether the calls beside a probe must wait.
  #
  # A half-open circuit admits one call as a *probe* of its dependency, and rejects the others.
  # Another call of the circuit is a *sibling* of the probe if it begins before the probe has run
  # for 100 ms. Some programs start several calls as a group, and cancel all of them at the first
  # error. In such a program, the rejection of a sibling cancels the probe, so the circuit would
  # never close. The cure is that siblings wait for the probe's end, instead of being rejected.
  #
  # Waiting delays calls, so the client first needs evidence. A busy VM always rejects some sibling,
  # so a cancelled probe alone shows little:
  #   - A probe is cancelled within 250 ms after the rejection of a sibling. The client *blames*
  #     that rejection, and the siblings of the next probes wait.
  #   - A probe with a rejected sibling is cancelled later, say after 2 s. That counts as one *late
  #     round*. Probes that run at the same time are one round.
  #   - A late round proves nothing, but some groups do cancel late. So after 3 late rounds, the
  #     siblings of one probe wait, as a *trial*. If that probe succeeds, the siblings of the next
  #     probes wait too.
  #
  # A probe is named by the reference of its monitor. The fields:
  #   - `rejected`: the running probes that have a rejected sibling, each with the time of the last
  #     rejection. A rejection that a fallback answers raises no error and cancels nothing, so it
  #     sets no time.
  #   - `counted`: the probes whose late round is counted already.
  #   - `late_rounds`: the late rounds since the last trial.
  #   - `trial`: the next or the running probe is a trial.
  #
  # See "Probes" in docs/internals/protocol.md.

  defstruct rejected: %{}, counted: [], late_rounds: 0, trial: false

  @type t :: %__MODULE__{}

  @typedoc """
  How a probe has ended. It is `:dropped` if it was cancelled after its `drop_limit`, the time from
  which a cancellation counts as a timeout.
  """
  @type ending :: :successes | :failures | :ignored | :cancelled | :dropped

  @blame_window 250
  @max_late_rounds 3

  @doc "A sibling of these probes was rejected. `at` is `nil` if it has a fallback."
  @spec reject(t(), [reference()], integer() | nil) :: t()
  def reject(state, probes, at) do
    newest = fn _probe, old, _new -> max(old || at, at || old) end
    %{state | rejected: Map.merge(state.rejected, Map.from_keys(probes, at), newest)}
  end

  @doc "A probe has ended while `others` run. Returns whether siblings wait from now on."
  @spec finish(t(), reference(), ending(), [reference()], integer()) :: {boolean(), t()}
  def finish(%{trial: trial?} = state, probe, ending, others, now) do
    {rejected_at, rejected} = Map.pop(state.rejected, probe, :never)
    counted? = probe in state.counted
    state = %{state | rejected: rejected, trial: trial? and counted?}

    cond do
      ending in [:successes, :failures] ->
        {trial? and ending == :successes, %{state | late_rounds: 0, trial: false}}

      ending == :cancelled and is_integer(rejected_at) and now - rejected_at <= @blame_window ->
        {true, state}

      ending == :ignored or rejected_at == :never or counted? ->
        {false, state}

      true ->
        rounds = rem(state.late_rounds + 1, @max_late_rounds)
        {false, %{state | late_rounds: rounds, trial: rounds == 0, counted: others}}
    end
  end
end
