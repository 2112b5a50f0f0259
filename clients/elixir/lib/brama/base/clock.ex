defmodule Brama.Base.Clock do
  @moduledoc false
  # Monotonic time in milliseconds. The deadline `nil` never passes.

  @type deadline :: integer() | nil

  @spec now() :: integer()
  def now, do: :erlang.monotonic_time(:millisecond)

  @doc "The time in nanoseconds, for the duration of a call."
  @spec precise() :: integer()
  def precise, do: :erlang.monotonic_time(:nanosecond)

  @doc "The millisecond of a precise time. `System.convert_time_unit/3` would need a big integer."
  @spec to_ms(integer()) :: integer()
  def to_ms(precise), do: Integer.floor_div(precise, 1_000_000)

  @spec deadline(integer() | nil) :: deadline()
  def deadline(duration), do: duration && now() + duration

  @spec passed?(deadline()) :: boolean()
  def passed?(deadline), do: deadline != nil and now() >= deadline

  @spec left(deadline()) :: non_neg_integer() | nil
  def left(deadline), do: deadline && max(deadline - now(), 0)

  @doc "A time that is also ordered within its millisecond."
  @spec stamp() :: {integer(), pos_integer()}
  def stamp, do: {now(), System.unique_integer([:monotonic, :positive])}
end
