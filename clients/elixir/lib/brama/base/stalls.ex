defmodule Brama.Base.Stalls do
  @moduledoc false
  # Notices when the VM stands still, by a tick that comes late.
  #
  # A stall is a delay of at least 250 ms. A pause is a stall of seconds, after which the views are
  # out of date. Readers can run before the tick, so they look at the time of the last one too.
  use GenServer

  alias Brama.Base.Clock

  # The registered name is public, so it does not follow the module's name.
  @name Brama.Stalls

  @tick 250
  @stall 250
  @pause 3_000
  @remembered 64

  # The slots of the atomics: when the next tick is due, and when the last pause began.
  @due 1
  @paused_at 2

  @spec create() :: term()
  def create do
    unless :persistent_term.get(__MODULE__, nil),
      do: :persistent_term.put(__MODULE__, :atomics.new(2, []))

    :atomics.put(times(), @paused_at, Clock.now() - 1)
    :atomics.put(times(), @due, Clock.deadline(@tick))
    :ets.new(__MODULE__, [:named_table, :public, read_concurrency: true])
    :ets.insert(__MODULE__, stalls: [])
  end

  @spec start_link(term()) :: GenServer.on_start()
  def start_link(_), do: GenServer.start_link(__MODULE__, nil, name: @name)

  @doc "When the last pause began. Before the first one, a time before the application's start."
  @spec last_pause(integer()) :: integer()
  def last_pause(now \\ Clock.now()) do
    times = times()
    due = :atomics.get(times, @due)
    if now - due >= @pause, do: due, else: :atomics.get(times, @paused_at)
  end

  @doc "The milliseconds for which the VM has stalled since `time`."
  @spec since(integer()) :: non_neg_integer()
  def since(time) do
    stalls = with_current(:atomics.get(times(), @due), Clock.now())
    Enum.sum(for {from, to} <- stalls, to > time, do: to - max(from, time))
  end

  @impl true
  def init(nil), do: {:ok, schedule(Clock.now())}

  @impl true
  def handle_info(:tick, due) do
    now = Clock.now()

    if now - due >= @stall,
      do: :ets.insert(__MODULE__, stalls: Enum.take(with_current(due, now), @remembered))

    if now - due >= @pause, do: :atomics.put(times(), @paused_at, due)
    {:noreply, schedule(now)}
  end

  defp with_current(due, now) do
    stalls = :ets.lookup_element(__MODULE__, :stalls, 2)
    if now - due >= @stall, do: [{due, now} | List.keydelete(stalls, due, 0)], else: stalls
  end

  defp schedule(now) do
    :atomics.put(times(), @due, now + @tick)
    Process.send_after(self(), :tick, now + @tick, abs: true)
    now + @tick
  end

  defp times, do: :persistent_term.get(__MODULE__)
end
