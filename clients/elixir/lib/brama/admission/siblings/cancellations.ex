defmodule Brama.Admission.Siblings.Cancellations do
  @moduledoc false
  # Learns from cancelled probes whether the calls beside a probe must wait.
  #
  # A half-open circuit admits one call as a *probe* of its dependency, and rejects the others. A
  # call that begins together with the probe, before that is 100 ms old, is its *sibling*. Some
  # programs start several calls as a group, and cancel all of them at the first error. There, the
  # rejection of a sibling cancels the probe, so the circuit would never close. The cure is that
  # siblings wait for the probe's end, instead of being rejected.
  #
  # Waiting delays calls, so the client first needs evidence. A busy VM always rejects some sibling,
  # so a cancelled probe alone shows little:
  #   - A probe is cancelled within 250 ms after the rejection of a sibling. The client *blames*
  #     that rejection, and the siblings of the next probes wait.
  #   - A probe with a rejected sibling is cancelled later, say after 2 s. That counts as one *late
  #     round*. Probes that run at the same time are one round.
  #   - After 3 late rounds, the siblings of one probe wait, as a *trial*. If that probe succeeds,
  #     the siblings of the next probes wait too.
  #
  # A probe is named by the reference of its monitor. `rejected` has the running probes with a
  # rejected sibling. Each has the time of the last rejection that no fallback has answered, because
  # only such a one can be blamed. `counted` has the probes whose late round is counted already.
  #
  # See "Probes" in docs/internals/protocol.md.

  defstruct rejected: %{}, counted: [], late_rounds: 0, trial: false

  @type t :: %__MODULE__{}

  @typedoc "A probe is `:dropped` if it is cancelled after its `drop_limit`."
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
