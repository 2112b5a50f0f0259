defmodule Brama.Admission.Unanswered do
  @moduledoc false
  # Counts the calls that are cancelled or still running while none gets an answer. Times are in
  # milliseconds.
  #
  # These do not count as failures, but the cluster shows them in the circuit's status. See
  # "Cancelled calls" in docs/internals/protocol.md.
  #
  # `cancelled` counts since the last answer. `answer?` says that a call was answered since the last
  # check, and `calls?` that calls waited at that check. `reported` is `{counts, time}`.

  alias Brama.Outcome
  alias Brama.Admission.{Outcomes, Throttle}
  alias Brama.Base.Clock

  defstruct [:next_check, :reported] ++
              [cancelled: 0, throttle: %Throttle{}, answer?: false, calls?: false]

  @type t :: %__MODULE__{}

  # A call that is cancelled within this time has not waited for an answer.
  @min_wait 250
  # Regular reports closer together than this, as by a flush, say nothing about a lack of answers.
  @min_check 500
  # Calls that still run are reported again after this time.
  @repeat 10_000

  @spec note(t(), Outcome.t()) :: t()
  def note(calls, %{kind: kind}) when kind in [:successes, :failures],
    do: %{calls | answer?: true, cancelled: 0, throttle: %Throttle{}}

  def note(calls, %{kind: :ignored, abandoned_since: began}) do
    now = Clock.now()

    if began && now - began >= @min_wait do
      throttle = Throttle.cancelled(calls.throttle, began, now)
      %{calls | cancelled: calls.cancelled + 1, throttle: throttle}
    else
      %{calls | throttle: Throttle.other_end(calls.throttle)}
    end
  end

  def note(calls, _rejected), do: calls

  @doc "Whether a later regular report can have an item."
  @spec waiting?(t(), non_neg_integer()) :: boolean()
  def waiting?(%{cancelled: cancelled, reported: reported}, running),
    do:
      running > 0 or
        (cancelled > 0 and not match?({%{running: 0, cancelled: ^cancelled}, _}, reported))

  @doc "The item that a regular report must have, if any."
  @spec take(t(), non_neg_integer()) :: {[{Outcomes.stamp(), map()}], t()}
  def take(calls, running) do
    {now, _} = stamp = Clock.stamp()
    counts = %{running: running, cancelled: calls.cancelled}
    calls? = running + calls.cancelled > 0
    checked = %{calls | answer?: false, calls?: calls?, next_check: now + @min_check}

    cond do
      calls.next_check && now < calls.next_check ->
        {[], calls}

      calls.answer? or not (calls.calls? and calls?) ->
        {[], %{checked | reported: nil}}

      match?({^counts, at} when running == 0 or now < at + @repeat, calls.reported) ->
        {[], checked}

      true ->
        item = %{generation: 0, summary: %{}, unanswered: counts}
        {[{stamp, item}], %{checked | reported: {counts, now}}}
    end
  end
end
