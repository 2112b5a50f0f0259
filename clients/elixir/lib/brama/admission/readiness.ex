defmodule Brama.Admission.Readiness do
  @moduledoc false
  # Tells a queue consumer when to try its next call. Consumers read that from the gate.
  #
  # A consumer pauses while its calls would be rejected. Only a call can show that the dependency is
  # back, so every pause ends by itself. See "Readiness" in docs/internals/protocol.md.

  alias Brama.Admission.{LastKnownMode, OfflineBreaker, State}
  alias Brama.Base.Clock

  @typedoc """
  What the next call must wait for. `:offline` is for `on_unreachable: :reject`. A `:view` rejects
  calls also after its time, until the next one comes.

  Rejected callers write the end of a backoff into its atomics. Each `cause` gets new atomics, so a
  late write from an earlier state has no effect.
  """
  @type t ::
          nil
          | :offline
          | {:breaker | :view, Clock.deadline()}
          | {:backoff, cause :: term(), :atomics.atomics_ref()}

  # The bounds of a backoff in milliseconds, and the pauses for an end that is past or unknown.
  @shortest_backoff 500
  @longest_backoff 5_000
  # The pause of a client that is set to reject all calls while it is offline.
  @offline_retry 1_000

  @doc "The readiness under this decision. The backoff of `old` goes on if the state is the same."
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
        {:view, (LastKnownMode.in_effect(circuit) || view.mode).until}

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
