defmodule Brama.Admission.Outcomes do
  @moduledoc false
  # Keeps the outcomes of one circuit until they are reported. See "Items" and "Sampling" in
  # docs/internals/protocol.md.
  #
  # `items` has the newest first. One that began before `cutoff` counts in the totals only, so it
  # takes no further outcome. `period` has the calls since the last regular report. The `facts` of
  # an item are `{key, entry}` pairs, newest first.

  alias Brama.Outcome
  alias Brama.Admission.View
  alias Brama.Base.Clock
  alias Brama.Outcome.{Facts, Reason}

  defstruct items: [], period: nil, dropped: 0

  @type t :: %__MODULE__{}
  # A time in milliseconds, with a number that orders the events of one millisecond.
  @type stamp :: {integer(), non_neg_integer()}

  @max_items 128
  # From this number of items on, an outcome joins the last item of its generation whatever its
  # rule.
  @merge_from 64
  # A `Brama.Outcome.Reason` holds an error of any size, so only so many items keep theirs.
  @max_errors 8
  # An item has at most so many classes, and so many statuses of client errors.
  @max_classes 16
  @max_facts 16
  # The facts of an item end at this size, so that all items of a circuit fit into one request.
  @max_facts_bytes 4_096
  # The node's limit for each count of an item. A busy VM reaches it in a long outage.
  @max_count 1_000_000_000

  @spec add(t(), Outcome.t(), View.t(), stamp()) :: t()
  def add(outcomes, %{count: count} = outcome, view, cutoff) when count > @max_count do
    sampled = min(outcome.sampled, @max_count)

    outcomes
    |> add(%{outcome | count: @max_count, sampled: sampled}, view, cutoff)
    |> add(
      %{outcome | count: count - @max_count, sampled: outcome.sampled - sampled},
      view,
      cutoff
    )
  end

  def add(outcomes, outcome, view, cutoff) do
    count = length(outcomes.items)

    periodic? = view.report["rates"] || view.report["every_calls"]
    outcomes = if periodic?, do: add_to_period(outcomes, outcome, view, cutoff), else: outcomes
    # The outcome of a probe shares no item.
    other? = &(&1.generation != outcome.generation or &1.permit_id != nil)
    {newer, older} = Enum.split_while(outcomes.items, other?)
    last = if outcome.permit_id == nil, do: List.first(older)
    last = if last && last.count + outcome.count <= @max_count, do: last

    cond do
      last && (count >= @merge_from or (last.began > cutoff and continues?(last, outcome, view))) ->
        %{outcomes | items: newer ++ [append(last, outcome) | tl(older)]}

      count < @max_items ->
        %{outcomes | items: [append(item(outcome), outcome) | release_errors(outcomes.items)]}

      true ->
        %{outcomes | dropped: outcomes.dropped + outcome.count}
    end
  end

  @doc "The calls since the last regular report."
  @spec calls(t()) :: non_neg_integer()
  def calls(outcomes), do: sample(outcomes.period[:summary]).calls

  @doc "Counts the outcomes in these items, whether they wait here or are on their way."
  @spec count([map()]) :: non_neg_integer()
  def count(items) do
    kinds = [:successes, :failures, :slow, :ignored, :rejected]
    completed = Enum.sum_by(items, &(&1[:streams][:completed] || 0))
    completed + Enum.sum(for item <- items, kind <- kinds, do: item.summary[kind] || 0)
  end

  @doc "Takes all items in order, each with the time at which it began."
  @spec take(t(), View.t(), boolean(), stamp()) :: {[{stamp(), map()}], t()}
  def take(outcomes, view, regular?, cutoff) do
    period = if regular? and view.report["rates"], do: period(outcomes, view, cutoff)
    items = if period, do: with_period(outcomes.items, period), else: outcomes.items
    items = for item <- Enum.reverse(items), do: {item.began, to_wire(item, view.report)}
    {items, %__MODULE__{period: if(not regular?, do: outcomes.period)}}
  end

  defp release_errors(items) do
    {newer, older} = Enum.split(items, @max_errors - 1)
    newer ++ Enum.map(older, &release_error/1)
  end

  defp release_error(%{details: %{reason: %Reason{} = reason}} = item),
    do: put_in(item.details.reason, Reason.prepare(reason, :now).sent)

  defp release_error(item), do: item

  # An item states only the `Retry-After` of its last outcome. Its `rule` is `:any` until its first
  # failure.
  defp continues?(item, outcome, view) do
    ended? = view.report["retry_after"] && item.details[:retry_after_ms]

    !ended? and (outcome.kind != :failures or item.rule in [:any, outcome.rule]) and
      facts_fit?(item, outcome)
  end

  defp add_to_period(outcomes, %{generation: same} = outcome, %{generation: same} = view, cutoff)
       when outcome.kind in [:successes, :failures, :slow] and outcome.permit_id == nil do
    period = period(outcomes, view, cutoff) || item(outcome)
    # For a rate, a client error counts as a success.
    kind = if outcome.client_error?, do: :successes, else: outcome.kind
    %{outcomes | period: put(period, %{outcome | kind: kind, details: %{}, reason: nil})}
  end

  defp add_to_period(outcomes, _outcome, _view, _cutoff), do: outcomes

  defp period(%{period: period}, view, cutoff),
    do: if(period && period.generation == view.generation && period.began > cutoff, do: period)

  # The newest item of the period's generation carries the period. Without one, an empty item does.
  defp with_period(items, period) do
    case Enum.split_while(items, &(&1.generation != period.generation)) do
      {newer, [last | older]} -> newer ++ [%{last | period: period} | older]
      {_, []} -> [%{item(period) | period: period} | items]
    end
  end

  # `summary` and `classes` count a slow call when it becomes slow, and `results` and
  # `result_classes` at its end. `consecutive` has the sampled calls.
  defp item(%{generation: generation, permit_id: id}) do
    [:summary, :classes, :results, :result_classes, :consecutive, :client_errors, :details]
    |> Map.from_keys(%{})
    |> Map.merge(%{generation: generation, permit_id: id, began: Clock.stamp()})
    |> Map.merge(%{rule: :any, slow: false, period: nil, count: 0, facts: [], streams: %{}})
  end

  defp append(item, outcome),
    do:
      %{item | count: item.count + outcome.count, streams: count_stream(item.streams, outcome)}
      |> put(outcome)
      |> put_facts(outcome)

  defp count_stream(streams, outcome) do
    cond do
      outcome.first_item -> increase(streams, :first_items, 1)
      outcome.kind == :completed -> increase(streams, :completed, 1)
      Outcome.broken?(outcome) -> increase(streams, :broken, 1)
      true -> streams
    end
  end

  defp put_facts(item, %{kind: :failures, facts: %{} = facts, class: class} = outcome) do
    if facts_fit?(item, outcome) do
      key = facts_key(outcome)
      {{_, old}, others} = List.keytake(item.facts, key, 0) || {{key, %{failures: 0}}, item.facts}
      # An item counts at most 16 classes, and its facts must not name any other.
      class = if is_map_key(item.result_classes, class), do: class, else: ""
      entry = Map.merge(facts, %{class: class, failures: old.failures + outcome.count})
      entry = if ms = outcome.duration_ms, do: Map.put(entry, :duration_ms, ms), else: entry
      %{item | facts: [{key, entry} | others]}
    else
      item
    end
  end

  defp put_facts(item, _outcome), do: item

  defp facts_fit?(%{facts: [_ | _] = known}, %{kind: :failures, facts: %{}} = outcome) do
    List.keymember?(known, facts_key(outcome), 0) or
      (length(known) < @max_facts and
         :erlang.external_size([outcome.facts | Enum.map(known, &elem(&1, 1))]) <=
           @max_facts_bytes)
  end

  defp facts_fit?(_item, _outcome), do: true

  defp facts_key(outcome), do: {outcome.class, Facts.key(outcome.facts)}

  defp put(item, %{kind: kind} = outcome) when kind in [:successes, :failures] do
    # `was_slow` marks the end of a call that `summary` has already counted as slow.
    in_time = if outcome.was_slow, do: 0, else: outcome.count

    %{
      item
      | summary: summarize(item.summary, kind, in_time),
        classes: classify(item.classes, outcome.class, in_time),
        results: summarize(item.results, kind, outcome.count),
        result_classes: classify(item.result_classes, outcome.class, outcome.count),
        consecutive: summarize(item.consecutive, kind, outcome.sampled),
        client_errors: classify(item.client_errors, outcome.client_error_status, outcome.count),
        details: item.details |> Map.merge(outcome.details) |> put_reason(outcome.reason),
        rule: if(kind == :failures, do: outcome.rule, else: item.rule),
        slow: item.slow or outcome.was_slow
    }
  end

  defp put(item, %{kind: :completed}), do: item

  defp put(item, %{kind: kind, count: count}),
    do: %{item | summary: increase(item.summary, kind, count), slow: item.slow or kind == :slow}

  defp put_reason(details, %{sent: sent}) when sent != nil, do: Map.put(details, :reason, sent)

  defp put_reason(details, reason),
    do: if(Reason.pending?(reason), do: Map.put(details, :reason, reason), else: details)

  defp summarize(summary, _kind, 0), do: summary

  defp summarize(summary, :successes, count) do
    summary = summary |> increase(:successes, count) |> Map.delete(:trailing_failures)
    if summary[:failures], do: summary, else: increase(summary, :leading_successes, count)
  end

  defp summarize(summary, :failures, count) do
    summary = summary |> increase(:failures, count) |> increase(:trailing_failures, count)
    run = summary.trailing_failures
    summary = Map.update(summary, :longest_failures, run, &max(&1, run))
    if summary[:successes], do: summary, else: increase(summary, :leading_failures, count)
  end

  defp classify(classes, class, count) do
    fits? = map_size(classes) < @max_classes or is_map_key(classes, class)
    if class && count > 0 && fits?, do: increase(classes, class, count), else: classes
  end

  defp increase(counts, key, count), do: Map.update(counts, key, count, &(&1 + count))

  # `results` and `consecutive` are left out where they would repeat `summary`.
  defp to_wire(item, report) do
    sample = &if(report["rates"], do: sample(item.period[&1]))
    results = %{summary: item.results, classes: item.result_classes, sample: sample.(:results)}
    facts = for {_key, entry} <- Enum.reverse(item.facts), do: entry

    item
    |> Map.take([:generation, :permit_id, :summary, :classes])
    |> Map.put(:facts, if(facts != [], do: facts))
    |> Map.put(:client_errors, if(item.client_errors != %{}, do: item.client_errors))
    |> Map.put(:streams, if(item.streams != %{}, do: item.streams))
    |> Map.put(:sample, sample.(:summary))
    |> Map.put(:results, if(item.slow || item.period[:slow], do: results))
    |> Map.put(
      :consecutive,
      if(report["share"] || item.consecutive != item.results, do: item.consecutive)
    )
    |> Map.merge(item.details)
    |> Map.reject(fn {_, value} -> value == nil end)
  end

  defp sample(summary) do
    [successes, failures, slow] =
      for kind <- [:successes, :failures, :slow], do: summary[kind] || 0

    %{calls: successes + failures + slow, failures: failures, slow: slow}
  end
end
