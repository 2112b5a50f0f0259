defmodule Brama.Admission.Load do
  @moduledoc false
  # Counts and limits the running calls of a circuit: "Limit" in docs/internals/protocol.md.
  #
  # Time passes in spans of the view's `max_call_ms`. `young` counts the calls that began in this
  # span, and `old` those of the span before. Older calls are forgotten. `last` has the figures of
  # the latest calls. Callers change these atomics themselves, through a slot.
  #
  # An inner call has a slot owner, and gets a slot without a counter. So it is timed, but does not
  # count as running.

  alias Brama.{Outcome, Permit}
  alias Brama.Base.Clock

  defstruct [:young, :old, :last, :young_since, :filled_at, :limit, tokens: 1]

  @type t :: %__MODULE__{}
  @type slot :: {:atomics.atomics_ref() | nil, :atomics.atomics_ref()} | nil

  @indexes %{ends: 1, success_us: 2, timeout_ms: 3, timed_out_ms: 4}
  @range 2 ** 32 - 1

  @spec follow(t() | nil, Brama.Admission.View.t()) :: t() | nil
  def follow(load, view) do
    if view.report["load"] || view.limit do
      load = %{advance(load || new(Clock.now())) | limit: view.limit}
      # A shorter span must not forget the calls that have just begun.
      %{load | young_since: max(load.young_since, Clock.now() - span(load))}
    end
  end

  defp new(now) do
    last = :atomics.new(map_size(@indexes), [])
    %__MODULE__{young: counter(), old: counter(), last: last, young_since: now, filled_at: now}
  end

  @doc "Takes a token if the call passes, unless `Brama.available?/2` has `paid?` for it."
  @spec admit(t(), boolean()) :: {boolean(), t()}
  def admit(%{limit: limit} = load, paid?) do
    load = advance(load)
    rounding = :erlang.phash2({load.last, get(load, :ends)}, @range) / @range
    free? = running(load) < max(1, floor(limit["running"] + rounding))

    if free? and not paid? and :rand.uniform() < limit["share"] and load.tokens >= 1,
      do: {true, %{load | tokens: load.tokens - 1}},
      else: {free? and paid?, load}
  end

  @spec slot(t() | nil) :: slot()
  def slot(load), do: load && {load.young, load.last}

  @spec begin(Permit.t(), slot()) :: Permit.t()
  def begin(permit, nil), do: permit

  def begin(%{slot_owner: {_, _, _}} = permit, {running, last}) when running != nil,
    do: begin(permit, {nil, last})

  def begin(permit, {running, last} = slot) do
    if running, do: :atomics.add(running, 1, 1)
    if timeout = permit.options[:timeout], do: put(last, :timeout_ms, timeout)
    %{permit | slot: slot}
  end

  @spec own_slot?(Permit.t()) :: boolean()
  def own_slot?(permit), do: match?({running, _} when running != nil, permit.slot)

  @spec finish(Permit.t(), Outcome.t() | nil) :: :ok
  def finish(%{slot: nil}, _outcome), do: :ok

  def finish(%{slot: {running, last}, started: started}, outcome) do
    if running, do: :atomics.add(last, @indexes.ends, 1)
    took = :erlang.convert_time_unit(:erlang.monotonic_time() - started, :native, :microsecond)
    if match?(%{kind: :successes}, outcome), do: succeed(last, took)
    if match?(%{class: "timeout"}, outcome), do: put(last, :timed_out_ms, div(took, 1000))
    if running, do: :atomics.sub(running, 1, 1), else: :ok
  end

  # A success that takes longer than a guessed timeout refutes it.
  defp succeed(last, took) do
    put(last, :success_us, max(took, 1))
    guess = :atomics.get(last, @indexes.timed_out_ms)
    if guess > 0 and div(took, 1000) > guess, do: put(last, :timed_out_ms, 0)
  end

  @doc "Gives a failure its duration, if the view asks for the load."
  @spec timed(Outcome.t(), Permit.t()) :: Outcome.t()
  def timed(%{kind: :failures} = outcome, %{slot: {_, _}} = permit) do
    took =
      System.convert_time_unit(System.monotonic_time() - permit.started, :native, :millisecond)

    %{outcome | facts: outcome.facts || outcome.class_facts, duration_ms: max(took, 1)}
  end

  def timed(outcome, _permit), do: outcome

  @spec state(t() | nil, [{term(), map()}], number()) :: {[{term(), map()}], t() | nil}
  def state(nil, items, _share), do: {items, nil}

  def state(load, items, share) do
    load = advance(load)
    timeout = with 0 <- get(load, :timeout_ms), do: get(load, :timed_out_ms)
    success = get(load, :success_us)
    wire = %{running: running(load), success_us: success, timeout_ms: timeout, share: share}
    {for({began, item} <- items, do: {began, Map.put(item, :load, wire)}), load}
  end

  defp advance(load) do
    {now, span, rate} = {Clock.now(), span(load), load.limit["rate"] || 0}
    tokens = min(2 + rate / 2, load.tokens + rate * (now - load.filled_at) / 1000)
    load = %{load | tokens: if(rate > 0, do: tokens, else: 1), filled_at: now}

    case div(now - load.young_since, span) do
      0 -> load
      1 -> %{load | old: load.young, young: counter(), young_since: load.young_since + span}
      _ -> %{load | old: counter(), young: counter(), young_since: now}
    end
  end

  defp span(load), do: with(none when none in [nil, 0] <- load.limit["max_call_ms"], do: 600_000)
  defp running(load), do: max(:atomics.get(load.young, 1) + :atomics.get(load.old, 1), 0)
  defp counter, do: :atomics.new(1, [])
  defp get(load, field), do: :atomics.get(load.last, @indexes[field])
  defp put(last, field, value), do: :atomics.put(last, @indexes[field], min(value, @range))
end
