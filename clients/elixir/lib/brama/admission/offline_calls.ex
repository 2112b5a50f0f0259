defmodule Brama.Admission.OfflineCalls do
  @moduledoc false
  # Tells the cluster of a recovery that this VM has seen without it.
  #
  # A client is *offline* while it cannot reach the cluster. A breaker in this VM then decides, and
  # tests the dependency with single calls, its *probes*. The cluster sees none of that. If the
  # calls end before the cluster returns, nothing would tell it of a recovery, and the circuit would
  # stay down. So the client remembers what it has seen, and reports that once, as an extra *item*
  # (an entry of a report). The cluster can count that item as a successful probe.
  #
  # For example, the last failure ends at 0 s, a successful probe begins at 5 s, and 16 more calls
  # succeed. At 9 s the client is online again, and the node's *view* of the circuit says that it is
  # still open. The item then has a failure age of 9 s, a probe age of 4 s, and 17 successes. It
  # names the view's *generation*, the number of the circuit's current state. No item is sent if the
  # circuit is closed, or if an operator has overruled it with a *mode*.
  #
  # `probe_began` is the start of the last successful probe, and `failure_ended` the end of the last
  # failure. `generation` is set only while the item is *due*, which means that it waits for a
  # report.
  #
  # See "Report an offline probe" in docs/internals/protocol.md.

  alias Brama.Admission.{Outcomes, View}
  alias Brama.Base.Clock

  defstruct [:probe_began, :failure_ended, :generation, successes: 0]

  @max_successes 2 ** 31 - 1

  @type t :: %__MODULE__{}

  @spec empty?(t()) :: boolean()
  def empty?(calls), do: calls.probe_began == nil and calls.failure_ended == nil

  @spec failure(t()) :: t()
  def failure(calls), do: %{calls | failure_ended: Clock.now(), successes: 0}

  @doc "Counts successes, but only after a successful probe. A failure sets the count back to 0."
  @spec successes(t(), non_neg_integer()) :: t()
  def successes(%{probe_began: began, generation: nil} = calls, count) when began != nil,
    do: %{calls | successes: min(calls.successes + count, @max_successes)}

  def successes(calls, _count), do: calls

  @doc """
  The circuit is online again. If the view says open or half-open and has no mode, the item becomes
  due. Otherwise the calls are forgotten.
  """
  @spec online(t(), View.t()) :: t()
  def online(calls, view) do
    if view.admit in [:none, :ask] and view.mode == nil and not empty?(calls),
      do: %{calls | generation: view.generation},
      else: %__MODULE__{}
  end

  @doc "Removes the item, if it is due."
  @spec take(t()) :: {[{Outcomes.stamp(), map()}], t()}
  def take(%{generation: nil} = calls), do: {[], calls}

  def take(calls) do
    {now, _} = stamp = Clock.stamp()
    times = [probe_age_ms: calls.probe_began, failure_age_ms: calls.failure_ended]
    ages = for {field, time} <- times, time != nil, into: %{}, do: {field, now - time}
    offline = Map.put(ages, :successes, calls.successes)
    {[{stamp, %{generation: calls.generation, summary: %{}, offline: offline}}], %__MODULE__{}}
  end
end
