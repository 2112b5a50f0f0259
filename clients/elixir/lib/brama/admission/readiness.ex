defmodule Brama.Admission.Readiness do
  @moduledoc false
  # Says when this VM should try its next call.
  #
  # A consumer of a queue pauses while its calls would be rejected. It cannot wait for the circuit
  # to close: only a call shows that the dependency is back, and a fleet that waits makes none. So
  # each pause ends after a time, or with a new *view* (a node's message about the circuit). The
  # circuit is then *ready*.
  #
  # An open circuit rejects all calls, so its pause is the rest of the open period. A half-open
  # circuit admits some calls, and so does an adaptive circuit that has *stopped* the fleet because
  # its dependency is down. The VM cannot know which calls will pass. So these circuits are ready
  # until they reject a call. That rejection begins a short pause, the *backoff*: its time to retry,
  # but at least 0.5 s and at most 5 s.
  #
  # For example, a circuit that stays open for 40 s more is ready in 40 s. A stopped circuit is
  # ready now. If it then rejects a call with a time to retry of 3 s, it is ready in 3 s.
  #
  # The circuit's process publishes its readiness in the *gate*, a row in ETS. So a question sends
  # no message.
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
    - `{:backoff, cause, atomics}`: rejected callers write the end of the backoff into the atomics.
      Each cause gets new ones, so a late write has no effect.
  """
  @type t ::
          nil
          | :offline
          | {:breaker | :view, Clock.deadline()}
          | {:backoff, cause :: term(), :atomics.atomics_ref()}

  # In milliseconds. The first is also the pause of an open view whose time has passed, and the
  # second the stated pause if the real one has no end.
  @shortest_backoff 500
  @longest_backoff 5_000
  @offline_retry 1_000

  @doc "The readiness under a result of `Brama.Admission.State.decision/1`. `old` is the last one."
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

      # Only a call causes the next request for a permit.
      circuit.local == :unanswered and not circuit.offline ->
        :backoff

      State.offline_setting(circuit) != :reject ->
        {:breaker, OfflineBreaker.open_until(breaker)}

      # Only the report of a call repeats a refused registration.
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
