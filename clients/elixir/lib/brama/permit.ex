defmodule Brama.Permit do
  @moduledoc "The admission of one call: see `Brama.acquire/2`. Its fields are private."

  # `gate` has admitted the call, in `epoch`. `monitor` is set if the circuit tracks the call. A
  # probe has `expires`, and an `id` if the cluster has granted it.
  defstruct [:gate, :epoch, :monitor, :id, :expires, :slow_at]

  @type t :: %__MODULE__{}
end
