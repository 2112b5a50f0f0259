defmodule Brama.Admission.Recorder.Repeats do
  @moduledoc false
  # Lets callers count a burst of similar failures themselves, as they count successes.
  #
  # After a failure, the circuit publishes a counter, and a `budget` of further failures of that
  # kind which cannot stop any call. A caller adds its failure to the counter, leaves it as the last
  # one for the report, and sends no message. If its error is equal to the published one, it need
  # not even classify it. The circuit closes the counter before it handles any message, so nothing
  # can change while the budget is valid.

  alias Brama.{Outcome, Permit, Status}
  alias Brama.Admission.{ClassRules, Gate, State}
  alias Brama.Admission.Recorder.ConsecutiveFailures

  # The circuit tries these budgets in turn.
  @budgets [10_000, 100, 2]
  # Each failing caller copies the published error, so a larger one is left out.
  @max_bytes 1_024

  @spec create_table() :: :ets.table()
  def create_table, do: :ets.new(__MODULE__, [:named_table, :public, write_concurrency: true])

  @doc "The published outcome if its `key` is the same, and otherwise the result of `classify`."
  @spec outcome(Permit.t(), term(), (-> Outcome.t())) :: Outcome.t()
  def outcome(%{options: options} = permit, key, classify) do
    # The program's own functions must see each error. Only a call with a slot has a duration.
    own? = is_map_key(options, :classify) or is_map_key(options, :reason)
    key = if not own?, do: {key, permit.slot != nil}

    case published(permit.gate.pid) do
      {%{key: ^key} = outcome, repeats} ->
        %{outcome | repeats: put_elem(repeats, 0, :equal)}

      {_other, repeats} ->
        with %{kind: :failures} = outcome <- classify.() do
          key = if :erlang.external_size(key) <= @max_bytes, do: key
          %{outcome | key: key, repeats: repeats}
        end
    end
  end

  defp published(circuit) do
    :ets.lookup_element(__MODULE__, circuit, 2, {nil, nil})
  rescue
    # The application has stopped during the call.
    ArgumentError -> {nil, nil}
  end

  @doc "Counts a failure, and returns the status after it, or `nil` if the circuit must count it."
  @spec count(Permit.t(), Outcome.t()) :: Status.t() | nil
  def count(%{slot_owner: nil} = permit, %{repeats: {kind, counter, budget, status}} = outcome) do
    # A success since the published failure has ended the consecutive failures.
    if (kind == :equal or kind(outcome) == kind) and
         not (Gate.has_successes?(permit.gate) or Permit.paused?(permit)) do
      now = System.system_time(:millisecond)
      # ETS copies the whole row for anything but an atom or a number, so `nil` stands for the
      # published failure. Facts need the duration of the last one.
      same? = kind == :equal and (outcome.facts == nil or outcome.duration_ms == nil)
      last = if not same?, do: {counter, %{outcome | key: nil, repeats: nil}}

      with true <- :ets.update_element(__MODULE__, permit.gate.pid, [{3, last}, {4, now}]),
           count when count <= budget <- :atomics.add_get(counter, 1, 1) do
        count = status.failure_count + count
        %{status | failure_count: count, last_failure_time: now, reason: outcome.reason.term}
      else
        _closed -> nil
      end
    end
  rescue
    ArgumentError -> nil
  end

  def count(_permit, _outcome), do: nil

  # Failures of one kind differ only in their reasons and durations.
  defp kind(outcome) do
    %{class: class, names: names, facts: facts, details: details} = outcome
    {class, names, facts, details, outcome.explicit, outcome.client_error?, outcome.pool_timeout}
  end

  @doc "Publishes a failure that the circuit has just recorded, if its repeats need no attention."
  @spec open(State.t(), Outcome.t()) :: State.t()
  def open(circuit, outcome) do
    with true <- can_wait?(circuit) and ordinary?(outcome),
         %{kind: :failures, rule: nil, client_error?: false} <-
           ClassRules.classify(circuit, outcome),
         safe? = &(not ConsecutiveFailures.can_stop_calls?(circuit, %{outcome | count: &1})),
         budget when budget != nil <- Enum.find(@budgets, safe?) do
      {outcome, counter} = {%{outcome | repeats: nil}, :atomics.new(1, [])}
      repeats = {kind(outcome), counter, budget, %{State.status(circuit) | reason: nil}}
      :ets.insert(__MODULE__, {self(), {outcome.key && outcome, repeats}, nil, nil})
      put_in(circuit.reports.repeats, {counter, budget, outcome})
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

  # Lost time can excuse a timeout. A failure that has its text already was about to stop calls.
  defp ordinary?(outcome) do
    outcome.details == %{} and outcome.reason.text == nil and outcome.class != "timeout" and
      not outcome.pool_timeout
  end

  @doc "Ends the counting. Returns the last failure with the count of all repeats, and its time."
  @spec close({:atomics.atomics_ref(), pos_integer(), Outcome.t()}) :: {Outcome.t(), integer()}
  def close({counter, budget, first}) do
    count = min(:atomics.exchange(counter, 1, budget), budget)

    # A caller that has read an earlier counter can have replaced the last failure.
    case :ets.take(__MODULE__, self()) do
      [{_, _, {^counter, last}, time}] -> {%{last | count: count}, time}
      [{_, _, _, time}] -> {%{first | count: count}, time}
    end
  end

  @spec forget(pid()) :: true
  def forget(circuit), do: :ets.delete(__MODULE__, circuit)
end
