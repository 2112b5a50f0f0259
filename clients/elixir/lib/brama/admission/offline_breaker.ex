defmodule Brama.Admission.OfflineBreaker do
  @moduledoc false
  # The breaker that decides without the cluster, and always in a standalone client. See "Offline
  # breaker" in docs/internals/protocol.md.
  #
  # The fields:
  #   - `runs`: the failures in a row of each class in `rules.classes`. `failures` has the others.
  #   - `generation`: a new number after each change of the state.
  #   - `expiry`: the length of this open period, or `nil` for that of the rules.
  #   - `openings`: those since the last closing, for a `:progressive` policy.
  #   - `probe_until`: when another call may replace the running probe.
  #   - `inherited` and `siblings_wait` last until the breaker closes.

  alias Brama.Outcome
  alias Brama.Admission.Window
  alias Brama.Base.Clock

  defstruct [:rules, :generation, :since, :expiry, :probe_until, siblings_wait: false] ++
              [state: :closed, failures: 0, openings: 0, runs: %{}, window: %{}, inherited: false]

  @type t :: %__MODULE__{}

  # A larger exponent overflows a float.
  @max_exponent 600

  @spec new(map(), non_neg_integer()) :: t()
  def new(rules, failures), do: enter(%__MODULE__{rules: rules, failures: failures}, :closed)

  @spec open(t(), non_neg_integer() | :never | nil) :: t()
  def open(breaker, expiry \\ nil) do
    openings = if breaker.state == :open, do: breaker.openings, else: breaker.openings + 1
    enter(%{breaker | openings: openings, expiry: expiry}, :open)
  end

  @spec close(t()) :: t()
  def close(breaker),
    do: enter(%{breaker | openings: 0, inherited: false, siblings_wait: false}, :closed)

  @spec reset(t()) :: t()
  def reset(breaker), do: close(%{breaker | failures: 0})

  @doc "Makes the breaker half-open if its open period has passed."
  @spec expire(t()) :: t()
  def expire(breaker),
    do: if(Clock.passed?(open_until(breaker)), do: enter(breaker, :half_open), else: breaker)

  @spec open_until(t() | nil) :: Clock.deadline()
  def open_until(%{state: :open} = breaker),
    do: if(period(breaker) != :never, do: breaker.since + period(breaker))

  def open_until(_), do: nil

  @doc "The length of the current opening."
  @spec period(t()) :: non_neg_integer() | :never
  def period(%{expiry: nil, rules: %{expiry_strategy: :progressive} = rules} = breaker) do
    with first when first != :never <- rules.initial_expiry do
      exponent = min((breaker.openings - 1) * :math.log(rules.backoff_factor), @max_exponent)
      min(round(first * :math.exp(exponent)), rules.max_expiry)
    end
  end

  def period(breaker), do: breaker.expiry || breaker.rules.expiry

  @spec record(t(), Outcome.t()) :: t()
  def record(%{state: :half_open} = breaker, %{kind: :successes}), do: reset(breaker)

  # A client error shows that the dependency answers.
  def record(breaker, %{kind: :failures, client_error?: true}),
    do: if(breaker.state == :half_open, do: reset(breaker), else: breaker)

  def record(%{state: :half_open} = breaker, %{kind: :failures}),
    do: open(%{breaker | failures: breaker.failures + 1})

  def record(%{state: :closed} = breaker, %{kind: :successes} = outcome),
    do: rate(%{breaker | failures: 0, runs: %{}}, outcome)

  def record(%{state: :closed} = breaker, %{kind: :failures, rule: nil} = outcome) do
    breaker = %{breaker | failures: breaker.failures + outcome.count}
    limit = breaker.rules.max_attempts
    if limit && breaker.failures >= limit, do: open(breaker), else: rate(breaker, outcome)
  end

  def record(%{state: :closed} = breaker, %{kind: :failures, rule: class} = outcome) do
    breaker = %{breaker | runs: Map.update(breaker.runs, class, 1, &(&1 + 1))}
    limit = breaker.rules[:classes][class]
    if limit && breaker.runs[class] >= limit, do: open(breaker), else: rate(breaker, outcome)
  end

  def record(breaker, _outcome), do: breaker

  defp rate(%{rules: %{rate: limit} = rules} = breaker, outcome) when limit != nil do
    window = Window.add(breaker.window, rules, outcome.kind, outcome.count)

    if Window.missing_calls(window, rules) == 0,
      do: open(breaker),
      else: %{breaker | window: window}
  end

  defp rate(breaker, _outcome), do: breaker

  defp enter(breaker, state) do
    breaker = %{breaker | probe_until: nil, runs: %{}, window: %{}}
    %{breaker | state: state, generation: System.unique_integer(), since: Clock.now()}
  end
end
