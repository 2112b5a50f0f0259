defmodule Brama.Admission.Window do
  @moduledoc false
  # Counts the recent calls and failures of this VM, for the own rate and the offline breaker. The
  # oldest of its ten buckets is dropped as a whole, so its memory is constant.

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
  How many more successes would meet the rule, which needs a minimum of calls. The result is 0 if
  the rule is met now, and `nil` if only further failures can meet it.
  """
  @spec missing_calls(t(), rules()) :: non_neg_integer() | nil
  def missing_calls(window, rules) do
    {calls, failures} = window |> Map.values() |> Enum.reduce({0, 0}, &sum/2)
    needed = max(calls, rules.min_calls)
    if failures > 0 and failures / needed >= rules.rate, do: needed - calls
  end

  defp sum({a, b}, {c, d}), do: {a + c, b + d}
end
