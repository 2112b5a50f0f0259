defmodule Brama.Circuit.Breaker do
  @moduledoc false
  # The breaker that decides without a cluster: consecutive failures, one rate and one probe.
  #
  # `rules` are an effective policy. Offline, they also have `rate`, `min_calls` and `window`.

  alias Brama.Clock

  defstruct [:rules, :generation, :since, :expiry, :probe_until] ++
              [state: :closed, failures: 0, openings: 0, buckets: %{}]

  @type t :: %__MODULE__{}

  @buckets 10
  # A larger exponent overflows a float.
  @max_exponent 600

  @spec new(map(), non_neg_integer()) :: t()
  def new(rules, failures), do: enter(%__MODULE__{rules: rules, failures: failures}, :closed)

  @doc "`expiry` replaces the rules for this opening."
  @spec open(t(), non_neg_integer() | :never | nil) :: t()
  def open(breaker, expiry \\ nil) do
    openings = if breaker.state == :open, do: breaker.openings, else: breaker.openings + 1
    enter(%{breaker | openings: openings, expiry: expiry}, :open)
  end

  @spec close(t()) :: t()
  def close(breaker), do: enter(%{breaker | openings: 0}, :closed)

  @spec reset(t()) :: t()
  def reset(breaker), do: close(%{breaker | failures: 0})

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

  @spec record(t(), atom(), pos_integer()) :: t()
  def record(%{state: :half_open} = breaker, :successes, _), do: reset(breaker)

  def record(%{state: :half_open} = breaker, :failures, 1),
    do: open(%{breaker | failures: breaker.failures + 1})

  def record(%{state: :closed} = breaker, :successes, count),
    do: rate(%{breaker | failures: 0}, count, 0)

  def record(%{state: :closed, rules: %{max_attempts: limit}} = breaker, :failures, 1) do
    breaker = %{breaker | failures: breaker.failures + 1}
    if limit && breaker.failures >= limit, do: open(breaker), else: rate(breaker, 1, 1)
  end

  def record(breaker, _kind, _count), do: breaker

  defp rate(%{rules: %{rate: limit} = rules} = breaker, calls, failures) when limit != nil do
    current = div((Clock.now() - breaker.since) * @buckets, rules.window)

    buckets =
      breaker.buckets
      |> Map.filter(fn {index, _} -> index > current - @buckets end)
      |> Map.update(current, {calls, failures}, &sum(&1, {calls, failures}))

    {calls, failures} = buckets |> Map.values() |> Enum.reduce(&sum/2)
    reached? = calls >= rules.min_calls and failures / calls >= limit
    if reached?, do: open(breaker), else: %{breaker | buckets: buckets}
  end

  defp rate(breaker, _calls, _failures), do: breaker

  defp sum({a, b}, {c, d}), do: {a + c, b + d}

  defp enter(breaker, state) do
    breaker = %{breaker | probe_until: nil, buckets: %{}}
    %{breaker | state: state, generation: System.unique_integer(), since: Clock.now()}
  end
end
