defmodule Brama.Admission.Throttle do
  @moduledoc false
  # Limits the calls to a dependency that seems to hang under the caller's own timeout. Times are in
  # milliseconds.
  #
  # The client sees such a timeout only as a cancellation, which never counts as a failure. If all
  # calls are cancelled after the same wait, it lets about one run at a time, until one gets an
  # answer. See "Cancelled calls" in docs/internals/protocol.md.
  #
  # `waits` has the shortest and the longest wait of the run. `last` says when the last call that
  # has counted began and ended. `admitted_at` is set while the last admitted call runs.

  defstruct [:waits, :last, :admitted_at, count: 0, changes: 0]

  @type t :: %__MODULE__{}

  # Calls that begin or end within this time count once. Equal waits can also differ by this much.
  @together 50
  # The cancellations in a row that begin the throttle.
  @equal_waits 5
  # After so many changes of the wait without an answer, it takes twice as many. Among scattered
  # waits, five equal ones would sooner or later occur by chance.
  @scattered_changes 3
  # The throttle admits a call at least this often.
  @max_interval 2_000

  @spec on?(t()) :: boolean()
  def on?(%{count: count, changes: changes}),
    do: count >= if(changes < @scattered_changes, do: @equal_waits, else: 2 * @equal_waits)

  @doc "The time until the next call can pass."
  @spec wait(t(), integer()) :: non_neg_integer()
  def wait(%{admitted_at: nil}, _now), do: 0

  def wait(%{admitted_at: at, waits: {shortest, _}}, now),
    do: max(at + min(shortest, @max_interval) - now, 0)

  @spec cancelled(t(), integer(), integer()) :: t()
  def cancelled(throttle, began, now) do
    # So a loop that makes one call after another is never rejected.
    admitted_at =
      if throttle.admitted_at && began < throttle.admitted_at, do: throttle.admitted_at

    count(add_wait(%{throttle | admitted_at: admitted_at}, now - began), began, now)
  end

  defp add_wait(%{waits: nil} = throttle, wait), do: %{throttle | waits: {wait, wait}}

  defp add_wait(%{waits: {shortest, longest}} = throttle, wait) do
    {shortest, longest} = {min(shortest, wait), max(longest, wait)}

    if longest - shortest > max(@together, shortest / 10),
      do: add_wait(other_end(throttle), wait),
      else: %{throttle | waits: {shortest, longest}}
  end

  defp count(%{last: {last_began, last_ended}} = throttle, began, now)
       when began <= last_began + @together or now <= last_ended + @together,
       do: throttle

  defp count(throttle, began, now),
    do: %{throttle | count: throttle.count + 1, last: {began, now}}

  @doc "Follows a call that has ended without an answer, but not after the same wait."
  @spec other_end(t()) :: t()
  def other_end(throttle), do: %__MODULE__{changes: throttle.changes + min(throttle.count, 1)}
end
