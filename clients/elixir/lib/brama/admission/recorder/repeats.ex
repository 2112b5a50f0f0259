defmodule Brama.Admission.Recorder.Repeats do
  @moduledoc false
  # Lets callers count a burst of equal failures themselves, as they count successes.
  #
  # After a failure, the circuit publishes its outcome with a counter, and with a `budget` of
  # further failures that cannot stop any call. A caller with an equal error takes that outcome and
  # adds to the counter, so it neither classifies the error nor sends a message. The circuit closes
  # the counter before it handles any message, so nothing can change while the budget is valid.

  alias Brama.{Outcome, Permit, Status}
  alias Brama.Admission.{ClassRules, Gate, State}
  alias Brama.Admission.Recorder.ConsecutiveFailures

  # The circuit tries these budgets in turn.
  @budgets [10_000, 100, 2]
  # Each failing caller copies the published error. Larger ones, such as responses, rarely repeat.
  @max_bytes 1_024
  # The indexes of the counter.
  @count 1
  @failed_at 2

  @spec create_table() :: :ets.table()
  def create_table, do: :ets.new(__MODULE__, [:named_table, :public, read_concurrency: true])

  @doc "The published outcome if its `key` is the same, and otherwise the result of `classify`."
  @spec outcome(Permit.t(), term(), (-> Outcome.t())) :: Outcome.t()
  # The program's own functions must see each error.
  def outcome(%{options: options}, _key, classify)
      when is_map_key(options, :classify) or is_map_key(options, :reason),
      do: classify.()

  def outcome(permit, key, classify) do
    with published when not is_struct(published) <- published(permit.gate.pid, key),
         %{kind: :failures} = outcome <- classify.() do
      if :erlang.external_size(key) <= @max_bytes, do: %{outcome | key: key}, else: outcome
    end
  end

  defp published(circuit, key) do
    with [{_circuit, %{key: ^key} = outcome}] <- :ets.lookup(__MODULE__, circuit), do: outcome
  rescue
    # The application has stopped during the call.
    ArgumentError -> []
  end

  @doc "Counts a failure, and returns the status after it, or `nil` if the circuit must count it."
  @spec count(Permit.t(), Outcome.t()) :: Status.t() | nil
  def count(%{slot_owner: nil} = permit, %{repeats: {counter, budget, status}}) do
    # A success since the published failure has ended the consecutive failures.
    if not (Gate.has_successes?(permit.gate) or Permit.paused?(permit)) do
      now = System.system_time(:millisecond)
      :atomics.put(counter, @failed_at, now)
      count = :atomics.add_get(counter, @count, 1)

      if count <= budget,
        do: %{status | failure_count: status.failure_count + count, last_failure_time: now}
    end
  end

  def count(_permit, _outcome), do: nil

  @doc "Publishes a failure that the circuit has just recorded, if its repeats need no attention."
  @spec open(State.t(), Outcome.t()) :: State.t()
  def open(circuit, outcome) do
    with true <- can_wait?(circuit) and ordinary?(outcome),
         %{kind: :failures, rule: nil, client_error?: false} = counted <-
           ClassRules.classify(circuit, outcome),
         safe? = &(not ConsecutiveFailures.can_stop_calls?(circuit, %{counted | count: &1})),
         budget when budget != nil <- Enum.find(@budgets, safe?) do
      repeats =
        {:atomics.new(2, []), budget, %{State.status(circuit) | reason: outcome.reason.term}}

      :ets.insert(__MODULE__, {self(), %{outcome | repeats: repeats}})
      # The report has the reason already.
      put_in(circuit.reports.repeats, %{counted | repeats: repeats, reason: nil})
    else
      _ -> circuit
    end
  end

  # Nothing wakes the circuit for a repeat. So a report must be due, which collects the repeats, or
  # else the circuit must have neither reports nor a failure rate. One failure is no burst yet.
  defp can_wait?(%{gate: %{admit: :all}, breaker: nil} = circuit),
    do: circuit.reports.due == :urgent and circuit.status.failure_count > 1

  defp can_wait?(%{gate: %{admit: :all}, local: :standalone, breaker: breaker}),
    do: breaker.rules[:rate] == nil and breaker.failures > 1

  defp can_wait?(_circuit), do: false

  # Lost time can excuse a timeout, and facts have the duration of their last call.
  defp ordinary?(outcome) do
    outcome.key != nil and outcome.details == %{} and outcome.reason.text == nil and
      outcome.class != "timeout" and not outcome.pool_timeout and
      (outcome.facts == nil or outcome.duration_ms == nil)
  end

  @doc "Ends the counting. Returns one outcome for all repeats, and the time of the last one."
  @spec close(Outcome.t()) :: {Outcome.t(), integer()}
  def close(%{repeats: {counter, budget, _status}} = outcome) do
    forget(self())
    count = min(:atomics.exchange(counter, @count, budget), budget)
    {%{outcome | count: count}, :atomics.get(counter, @failed_at)}
  end

  @spec forget(pid()) :: true
  def forget(circuit), do: :ets.delete(__MODULE__, circuit)
end
