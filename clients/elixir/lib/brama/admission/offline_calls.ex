defmodule Brama.Admission.OfflineCalls do
  @moduledoc false
  # Tells the cluster of a recovery that this VM has seen without it. See "Offline probes" in
  # docs/internals/mechanisms.md.
  #
  # `generation` is set only while the item is due.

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

  @doc "Makes the item due. A closed circuit or a mode needs none."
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
