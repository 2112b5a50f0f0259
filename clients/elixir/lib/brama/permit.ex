defmodule Brama.Permit do
  @moduledoc "The admission of one call: see `Brama.acquire/2`. Its fields are private."

  alias Brama.Base.{Clock, Settings, Stalls}

  # This struct is the ticket of an admitted call.
  #
  # `gate` has admitted the call, in `epoch`. `monitor` is set if the circuit tracks the call. The
  # caller has asked at `asked_at`, in milliseconds, and was admitted at `started`, in nanoseconds.
  # `fallback` says that the call has a fallback.
  #
  # A probe has `expires`, and an `id` if the cluster has granted it. A `nested` call runs inside a
  # probe. A `sibling` has waited for the end of a probe.
  #
  # `slot` counts the call in `Brama.Admission.Load`, and an inner call has a `slot_owner`. A call
  # is `paid` if `Brama.available?/2` has passed the shedding for it.
  #
  # A call that can end in another process has the `span` of its admission, and `items`: an atomic
  # that becomes 1 when the circuit needs no further items.
  defstruct [:gate, :epoch, :monitor, :id, :expires, :slow_at, :asked_at, :started] ++
              [:slot, :slot_owner, paid: false, nested: false, sibling: false, options: %{}] ++
              [:span, :items, fallback: false]

  @type t :: %__MODULE__{}

  @least_lost 10

  @doc false
  @spec admitted_at(t()) :: integer()
  def admitted_at(permit), do: Clock.to_ms(permit.started)

  # Moves the times of a call forward, so that so many milliseconds do not count as its own.
  @doc false
  @spec skip(t(), integer()) :: t()
  def skip(permit, ms) do
    started = permit.started + ms * 1_000_000
    slow_at = permit.slow_at && permit.slow_at + ms
    %{permit | started: started, asked_at: permit.asked_at + ms, slow_at: slow_at}
  end

  # The call as if it had begun with its last wait for an item, which has timed out.
  @doc false
  @spec last_wait(t()) :: t()
  def last_wait(%{options: %{stream_timeout: limit}} = permit) when limit != nil do
    permit = %{permit | asked_at: admitted_at(permit)}
    skip(permit, max(Clock.now() - limit - permit.asked_at, 0))
  end

  def last_wait(permit), do: permit

  # Whether waits for the client and stalls of the VM have used up the time of the call:
  # "Lost time" in docs/internals/protocol.md.
  @doc false
  @spec delayed?(t()) :: boolean()
  def delayed?(%{started: nil}), do: false

  def delayed?(permit) do
    # Alone, only siblings wait, and the first call of a test must count like the others.
    waits? = permit.sibling or not Settings.get().standalone
    waited = if waits?, do: admitted_at(permit) - permit.asked_at, else: 0
    lost = waited + Stalls.since(admitted_at(permit))
    whole = Clock.now() - permit.asked_at
    (waited >= @least_lost and 10 * waited > whole) or (lost >= @least_lost and 2 * lost > whole)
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
