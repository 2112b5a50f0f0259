defmodule Brama.Admission.Window do
  @moduledoc false
  # The calls and failures of this VM in a sliding time, as ten buckets.

  alias Brama.Base.Clock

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

  @doc "After how many more successes the rate is reached: 0 if it is, `nil` if they cannot."
  @spec missing_calls(t(), rules()) :: non_neg_integer() | nil
  def missing_calls(window, rules) do
    {calls, failures} = window |> Map.values() |> Enum.reduce({0, 0}, &sum/2)
    needed = max(calls, rules.min_calls)
    if failures > 0 and failures / needed >= rules.rate, do: needed - calls
  end

  defp sum({a, b}, {c, d}), do: {a + c, b + d}
end
