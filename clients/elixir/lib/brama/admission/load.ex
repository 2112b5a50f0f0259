defmodule Brama.Admission.Load do
  @moduledoc false
  # Counts the running calls of an adaptive circuit, and applies its limit.
  #
  # An overloaded dependency recovers only if fewer calls run at a time. So the cluster can give
  # each client of an adaptive circuit a *limit*, as a part of the circuit's *view* (what a node
  # tells the client to do). To find that limit, the cluster needs each client's *load*: how many
  # calls run, how long the last success took, and the timeout of the last call that had one. If no
  # call has a known timeout, the client sends the duration of the last call that timed out. That is
  # the *guessed timeout*.
  #
  # A limit has three numbers, and a call must pass a check for each:
  #   - `share`: the call passes with this probability.
  #   - `running`: how many calls may run at a time. Each running call takes one *slot*, and a new
  #     call needs a free one. A fraction is rounded at random: 2.4 gives 3 slots with a probability
  #     of 0.4, and otherwise 2. There is always at least one slot. The rounding changes only when a
  #     call ends. Otherwise a rejected caller could ask again and again until it gets the third
  #     slot.
  #   - `rate`: how many calls may begin in a second. A bucket gains that many tokens a second, and
  #     each call takes one. A rate of 0 turns this check off.
  #
  # A call that never ends must not keep its slot. So time is divided into *spans*, whose length the
  # limit states as `max_call_ms`. Without a limit, a span has 10 minutes. Only the calls that began
  # in the current or the previous span count as running. So a call is forgotten after one to two
  # spans: with a span of 2 s, after 2 to 4 s.
  #
  # The fields `young`, `old` and `last` are atomics, so callers change them without a message:
  #   - `young`: counts the running calls of the current span, which began at `young_since`.
  #   - `old`: counts the running calls of the previous span.
  #   - `last`: has the number of calls that have ended, the duration of the last success, the last
  #     known timeout, and the guessed timeout.
  #
  # `tokens` is the content of the bucket at the time `filled_at`.
  #
  # Each admitted call has a struct `Brama.Permit`. Its field `slot` is `{counter, last}`, where the
  # counter is the one in which the call counts as running. A call inside another call of the same
  # circuit uses the slot of that outer call, its *slot owner*. Such an inner call has `nil` as its
  # counter. Its duration is measured, but it does not count as running.
  #
  # See "Limit" in docs/internals/protocol.md.

  alias Brama.{Outcome, Permit}
  alias Brama.Base.Clock

  defstruct [:young, :old, :last, :young_since, :filled_at, :limit, tokens: 1]

  @type t :: %__MODULE__{}
  @type slot :: {:atomics.atomics_ref() | nil, :atomics.atomics_ref()} | nil

  @indexes %{ends: 1, success_us: 2, timeout_ms: 3, timed_out_ms: 4}
  @range 2 ** 32 - 1

  @doc "Applies a new view. Returns `nil` if that neither asks for the load nor has a limit."
  @spec follow(t() | nil, Brama.Admission.View.t()) :: t() | nil
  def follow(load, view) do
    if view.report["load"] || view.limit do
      load = %{advance(load || new(Clock.now())) | limit: view.limit}
      # The new limit can have a shorter span. Move the start of the current span forward, or the
      # calls that have just begun would be forgotten at once.
      %{load | young_since: max(load.young_since, Clock.now() - span(load))}
    end
  end

  defp new(now) do
    last = :atomics.new(map_size(@indexes), [])
    %__MODULE__{young: counter(), old: counter(), last: last, young_since: now, filled_at: now}
  end

  @doc """
  Whether a call passes the three checks. A call that passes takes a token.

  `paid?` says that the caller has asked `Brama.available?/2` first, which has made the check of
  `share` and has taken the token. Such a call only needs a free slot.
  """
  @spec admit(t(), boolean()) :: {boolean(), t()}
  def admit(%{limit: limit} = load, paid?) do
    load = advance(load)
    # A number from 0 to 1 that looks random, and changes only when a call ends.
    rounding = :erlang.phash2({load.last, get(load, :ends)}, @range) / @range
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

  def begin(%{slot_owner: {_, _, _}} = permit, {running, last}) when running != nil,
    do: begin(permit, {nil, last})

  def begin(permit, {running, last} = slot) do
    if running, do: :atomics.add(running, 1, 1)
    if timeout = permit.options[:timeout], do: put(last, :timeout_ms, timeout)
    %{permit | slot: slot}
  end

  @spec own_slot?(Permit.t()) :: boolean()
  def own_slot?(permit), do: match?({running, _} when running != nil, permit.slot)

  @doc "Frees the slot of a call, and notes the duration of a success or a timeout."
  @spec finish(Permit.t(), Outcome.t() | nil) :: :ok
  def finish(%{slot: nil}, _outcome), do: :ok

  def finish(%{slot: {running, last}, started: started}, outcome) do
    if running, do: :atomics.add(last, @indexes.ends, 1)
    took = :erlang.convert_time_unit(:erlang.monotonic_time() - started, :native, :microsecond)
    if match?(%{kind: :successes}, outcome), do: succeed(last, took)
    if match?(%{class: "timeout"}, outcome), do: put(last, :timed_out_ms, div(took, 1000))
    if running, do: :atomics.sub(running, 1, 1), else: :ok
  end

  # A success that takes longer than the guessed timeout shows that the guess is wrong. So the guess
  # is dropped.
  defp succeed(last, took) do
    put(last, :success_us, max(took, 1))
    guess = :atomics.get(last, @indexes.timed_out_ms)
    if guess > 0 and div(took, 1000) > guess, do: put(last, :timed_out_ms, 0)
  end

  @doc """
  Adds its duration to a failed outcome, if the view asks for the load. From those durations, the
  cluster learns after how long calls really fail. `facts` are what the client has read from the
  error, and the report sends the duration with them.
  """
  @spec timed(Outcome.t(), Permit.t()) :: Outcome.t()
  def timed(%{kind: :failures} = outcome, %{slot: {_, _}} = permit) do
    took =
      System.convert_time_unit(System.monotonic_time() - permit.started, :native, :millisecond)

    %{outcome | facts: outcome.facts || outcome.class_facts, duration_ms: max(took, 1)}
  end

  def timed(outcome, _permit), do: outcome

  @doc """
  Writes the load into each item (entry) of a report. The argument `share` is not that of the limit:
  it is the probability with which the client picks a success to report it at once.
  """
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
