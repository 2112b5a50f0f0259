defmodule Brama.Permit do
  @moduledoc "The admission of one call: see `Brama.acquire/2`. Its fields are private."

  alias Brama.{Clock, Settings, Stalls}

  # `gate` has admitted the call, in `epoch`. `monitor` is set if the circuit tracks the call. A
  # probe has `expires`, and an `id` if the cluster has granted it. A `nested` call runs inside a
  # probe. The caller has asked at `asked_at`, and was admitted at `started`, in native units.
  defstruct [:gate, :epoch, :monitor, :id, :expires, :slow_at, :asked_at, :started] ++
              [nested: false, options: %{}]

  @type t :: %__MODULE__{}

  @least_lost 10

  @doc false
  @spec admitted_at(t()) :: integer()
  def admitted_at(permit), do: :erlang.convert_time_unit(permit.started, :native, :millisecond)

  # Whether waits for the client and stalls of the VM took over a tenth of the call.
  @doc false
  @spec delayed?(t()) :: boolean()
  def delayed?(%{started: nil}), do: false

  def delayed?(permit) do
    # Alone, no call waits, and the first one of a test must count like the others.
    waited = if Settings.get().standalone, do: 0, else: admitted_at(permit) - permit.asked_at
    lost = waited + Stalls.since(admitted_at(permit))
    lost >= @least_lost and 10 * lost > Clock.now() - permit.asked_at
  end

  # Whether the call was running during a pause of the VM.
  @doc false
  @spec paused?(t()) :: boolean()
  def paused?(%{started: nil}), do: false
  def paused?(permit), do: Stalls.last_pause() >= admitted_at(permit)

  # When the call becomes slow, without the time of stalls.
  @doc false
  @spec slow_at(t()) :: Clock.deadline()
  def slow_at(%{slow_at: nil}), do: nil
  def slow_at(permit), do: permit.slow_at + Stalls.since(admitted_at(permit))
end
