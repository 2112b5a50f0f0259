defmodule Brama.Admission.Window do
  @moduledoc false
  # Counts the recent calls and failures of this VM, for a failure rate.
  #
  # A policy can open a circuit by a rate, such as "half of the calls of the last 10 s have failed,
  # and there were at least 20 calls". The client checks that rule on its own calls for two
  # purposes: to report at once when they reach the rate, and to decide alone while the cluster
  # cannot.
  #
  # The window has ten buckets, so its memory is constant. For 10 s, each bucket has the calls of
  # one second, and the oldest bucket is dropped as a whole.

  alias Brama.Base.Clock

  @typedoc "The `{calls, failures}` of each bucket, by the bucket's number."
  @type t :: %{integer() => {non_neg_integer(), non_neg_integer()}}

  @typedoc "`rate` is a share of failures, and `window` is in milliseconds."
  @type rules :: %{
          :rate => number(),
          :min_calls => non_neg_integer(),
          :window => pos_integer(),
          optional(atom()) => term()
        }

  @buckets 10

  @spec add(t(), rules(), :successes | :failures, pos_integer()) :: t()
  def add(window, rules, kind, count) do
    current = Integer.floor_div(Clock.now() * @buckets, rules.window)
    added = {count, if(kind == :failures, do: count, else: 0)}

    window
    |> Map.filter(fn {index, _} -> index > current - @buckets end)
    |> Map.update(current, added, &sum(&1, added))
  end

  @doc """
  How many more successes would make the calls meet the rule. The rule needs a minimum of calls, so
  even a success can complete it. For example, the rate is 0.5, the minimum is 20 calls, and all 12
  calls so far have failed. The result is 20 - 12 = 8, because 12 failures in 20 calls still reach
  the rate.

  The result is 0 if the rule is met now, and `nil` if only further failures can meet it.
  """
  @spec missing_calls(t(), rules()) :: non_neg_integer() | nil
  def missing_calls(window, rules) do
    {calls, failures} = window |> Map.values() |> Enum.reduce({0, 0}, &sum/2)
    needed = max(calls, rules.min_calls)
    if failures > 0 and failures / needed >= rules.rate, do: needed - calls
  end

  defp sum({a, b}, {c, d}), do: {a + c, b + d}
end
