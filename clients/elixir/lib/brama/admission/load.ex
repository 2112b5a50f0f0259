defmodule Brama.Admission.Load do
  @moduledoc false
  # Counts the running calls of an adaptive circuit, and applies its limit. See "Limit" in
  # docs/internals/protocol.md.
  #
  # Callers change these atomics without a message:
  #   - `young` and `old`: the running calls of the current span and of the previous one.
  #   - `last`: the values at the indexes below. `@timed_out_ms` is the guess while no timeout is
  #     known. `@unenforced_ms` is a timeout that calls have, but that does not limit their first item.
  #
  # The `slot` of a `Brama.Permit` is `{counter, last}`. An inner call has `nil` as its counter.

  alias Brama.{Outcome, Permit}
  alias Brama.Base.Clock

  defstruct [:young, :old, :last, :young_since, :filled_at, :limit, tokens: 1]

  @type t :: %__MODULE__{}
  @type slot :: {:atomics.atomics_ref() | nil, :atomics.atomics_ref()} | nil

  @ends 1
  @success_us 2
  @timeout_ms 3
  @timed_out_ms 4
  @unenforced_ms 5
  @range 2 ** 32 - 1

  @doc "Applies a new view. Returns `nil` if that neither asks for the load nor has a limit."
  @spec follow(t() | nil, Brama.Admission.View.t()) :: t() | nil
  def follow(load, view) do
    if view.report["load"] || view.limit do
      load = %{advance(load || new(Clock.now())) | limit: view.limit}
      # With a shorter span, calls that have just begun would be forgotten at once.
      %{load | young_since: max(load.young_since, Clock.now() - span(load))}
    end
  end

  defp new(now) do
    last = :atomics.new(5, [])
    %__MODULE__{young: counter(), old: counter(), last: last, young_since: now, filled_at: now}
  end

  @doc """
  Whether a call passes `share`, `running` and `rate`. With `paid?`, it has passed
  `Brama.available?/2`, and needs only a free slot.
  """
  @spec admit(t(), boolean()) :: {boolean(), t()}
  def admit(%{limit: limit} = load, paid?) do
    load = advance(load)
    # A number from 0 to 1 that looks random, and changes only when a call ends.
    rounding = :erlang.phash2({load.last, get(load, @ends)}, @range) / @range
    free? = running(load) < max(1, floor(limit["running"] + rounding))

    if free? and not paid? and :rand.uniform() < limit["share"] and load.tokens >= 1,
      do: {true, %{load | tokens: load.tokens - 1}},
      else: {free? and paid?, load}
  end

  @spec slot(t() | nil) :: slot()
  def slot(load), do: load && {load.young, load.last}

  @doc "Counts an admitted call as running, notes its timeout, and puts the slot into its permit."
  @spec begin(Permit.t(), slot()) :: Permit.t()
  def begin(permit, nil), do: permit

  def begin(%{slot_owner: owner, options: options} = permit, {running, last}) do
    running = if owner == nil, do: running
    if running, do: :atomics.add(running, 1, 1)
    with %{timeout: timeout} when timeout != nil <- options, do: put(last, @timeout_ms, timeout)
    %{permit | slot: {running, last}}
  end

  @doc "The call is a stream to which its `timeout` does not apply, so reports leave that out."
  @spec withdraw_timeout(Permit.t()) :: :ok
  def withdraw_timeout(%{slot: {_, last}, options: %{timeout: timeout}}) when timeout != nil,
    do: put(last, @unenforced_ms, timeout)

  def withdraw_timeout(_permit), do: :ok

  @doc "Frees the slot of a call, and notes the duration of a success or a timeout."
  @spec finish(Permit.t(), Outcome.t() | nil) :: :ok
  def finish(%{slot: nil}, _outcome), do: :ok

  def finish(%{slot: {running, last}, started: started}, outcome) do
    if running, do: :atomics.add(last, @ends, 1)
    took = div(Clock.precise() - started, 1_000)
    if match?(%{kind: :successes, client_error_status: nil}, outcome), do: succeed(last, took)
    if match?(%{class: "timeout"}, outcome), do: put(last, @timed_out_ms, div(took, 1000))
    if running, do: :atomics.sub(running, 1, 1), else: :ok
  end

  # A success that takes longer than the guessed timeout shows that the guess is wrong.
  defp succeed(last, took) do
    put(last, @success_us, max(took, 1))
    guess = :atomics.get(last, @timed_out_ms)
    if guess > 0 and div(took, 1000) > guess, do: put(last, @timed_out_ms, 0)
  end

  @doc "Adds its duration to a failure, by which the cluster learns when calls really fail."
  @spec timed(Outcome.t(), Permit.t()) :: Outcome.t()
  def timed(%{kind: :failures} = outcome, %{slot: {_, _}} = permit) do
    took = Clock.to_ms(Clock.precise() - permit.started)
    %{outcome | facts: outcome.facts || outcome.class_facts, duration_ms: max(took, 1)}
  end

  def timed(outcome, _permit), do: outcome

  @doc "Writes the load into each item. `share` is that of the sampling, and not the limit's."
  @spec state(t() | nil, [{term(), map()}], number()) :: {[{term(), map()}], t() | nil}
  def state(nil, items, _share), do: {items, nil}

  def state(load, items, share) do
    load = advance(load)
    stated = get(load, @timeout_ms)

    timeout =
      if stated in [0, get(load, @unenforced_ms)], do: get(load, @timed_out_ms), else: stated

    success = get(load, @success_us)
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
  defp get(load, index), do: :atomics.get(load.last, index)
  defp put(last, index, value), do: :atomics.put(last, index, min(value, @range))
end
