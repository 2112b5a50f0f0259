defmodule Brama.Admission.Readiness do
  @moduledoc false
  # Says when this VM should try its next call.
  #
  # A consumer of a queue pauses while its calls would be rejected. It cannot wait for the circuit
  # to close: only a call shows that the dependency is back, and a fleet that waits makes none. So
  # each pause ends after a time, or earlier if a new *view* (a node's message about the circuit)
  # allows calls. A circuit is *ready* when the consumer should try a call. That call can still be
  # rejected.
  #
  # An open circuit rejects all calls, so its pause is the rest of the open period. A half-open
  # circuit admits some calls, and so does an adaptive circuit that has *stopped* the fleet because
  # its dependency is down. The VM cannot know which calls will pass. So a half-open or stopped
  # circuit is ready until it rejects a call. That rejection begins a short pause, the *backoff*.
  # The backoff lasts for the rejection's time to retry, but at least 0.5 s and at most 5 s.
  #
  # For example, a circuit that stays open for 40 s more is ready in 40 s. A stopped circuit is
  # ready now. If it then rejects a call with a time to retry of 3 s, it is ready in 3 s.
  #
  # The circuit's process publishes its readiness in the *gate*, a row in ETS. So a consumer reads
  # it without a message to that process.
  #
  # See "Readiness" in docs/internals/protocol.md.

  alias Brama.Admission.{OfflineBreaker, State}
  alias Brama.Base.Clock

  @typedoc """
  What the next call must wait for:
    - `nil`: nothing. The circuit is ready.
    - `:offline`: the client has lost the cluster, and is set to reject all calls then.
    - `{:breaker, until}`: the breaker that decides without the cluster is open until that time.
    - `{:view, until}`: the view rejects all calls, and does so even after that time until the next
      view comes.
    - `{:backoff, cause, atomics}`: the circuit is ready unless a backoff runs. Rejected callers
      write the end of the backoff into the atomics. `cause` names the state of the circuit. Each
      new state gets new atomics, so a late write from an earlier state has no effect.
  """
  @type t ::
          nil
          | :offline
          | {:breaker | :view, Clock.deadline()}
          | {:backoff, cause :: term(), :atomics.atomics_ref()}

  # The bounds of a backoff, in milliseconds. Each has a second use. `left/1` returns the shortest
  # if the open period has passed, but the view still says "open". It returns the longest if calls
  # are rejected without a known end, so that the consumer asks again.
  @shortest_backoff 500
  @longest_backoff 5_000
  # The pause of a client that is set to reject all calls while it is offline.
  @offline_retry 1_000

  @doc """
  The readiness of the circuit. `decision` says what happens to its calls now: `:none` rejects all,
  `:ask` and `:local_probe` are half-open, and `:share` admits a part. `old` is the previous
  readiness, whose backoff goes on if the state is the same.
  """
  @spec of(State.t(), atom(), t()) :: t()
  def of(circuit, decision, old) do
    with :backoff <- pause(circuit, decision), do: backoff({State.epoch(circuit), decision}, old)
  end

  @doc "The milliseconds until the circuit is ready, or 0."
  @spec left(t()) :: non_neg_integer()
  def left(nil), do: 0
  def left(:offline), do: @offline_retry
  def left({:backoff, _cause, ends_at}), do: Clock.left(:atomics.get(ends_at, 1))
  def left({_decider, nil}), do: @longest_backoff
  def left({:breaker, until}), do: Clock.left(until)
  def left({:view, until}), do: with(0 <- Clock.left(until), do: @shortest_backoff)

  @doc "A call was rejected, and was told to try again after `retry_after` milliseconds, or never."
  @spec back_off(t(), non_neg_integer() | nil) :: :ok
  def back_off({:backoff, _cause, ends_at}, retry_after) do
    pause = min(max(retry_after || @longest_backoff, @shortest_backoff), @longest_backoff)
    :atomics.put(ends_at, 1, Clock.deadline(pause))
  end

  def back_off(_readiness, _retry_after), do: :ok

  defp pause(_circuit, decision) when decision in [:ask, :local_probe], do: :backoff
  defp pause(%{view: %{shedding: %{down: true}}}, :share), do: :backoff

  defp pause(%{view: view, breaker: breaker} = circuit, :none) do
    cond do
      State.cause(circuit, :none) == :forced ->
        {:view, (State.heard_mode(circuit) || view.mode).until}

      breaker == nil ->
        {:view, view.retry_at}

      # The client's requests for permission to probe get no answer. Only a call causes the next
      # request, so the consumer must keep trying calls.
      circuit.local == :unanswered and not circuit.offline ->
        :backoff

      State.offline_setting(circuit) != :reject ->
        {:breaker, OfflineBreaker.open_until(breaker)}

      # The cluster has refused to create the circuit. The client asks again only with the report of
      # a call, so the consumer must keep trying calls.
      circuit.refused_until != nil and not circuit.offline ->
        :backoff

      true ->
        :offline
    end
  end

  defp pause(_circuit, _decision), do: nil

  defp backoff(cause, {:backoff, cause, _ends_at} = old), do: old

  defp backoff(cause, _old),
    do: {:backoff, cause, tap(:atomics.new(1, []), &:atomics.put(&1, 1, Clock.now()))}
end
