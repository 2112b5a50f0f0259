defmodule Brama.Outcome.Classifier do
  @moduledoc false
  # Makes the outcome of a call from its verdict or its error, by the program's options and the
  # rules for classes: "Errors that are ignored" in docs/internals/protocol.md.

  alias Brama.{Log, Outcome}
  alias Brama.Base.{CallOptions, Settings, Text}
  alias Brama.Outcome.{ClientErrors, Facts, Failure, Reason, Response}

  @max_metadata_bytes 2_048
  @max_retry_after 30 * 86_400_000

  @doc "The outcome for a verdict. It runs the program's code, so it is for the calling process."
  @spec of_verdict(Outcome.verdict(), CallOptions.t()) :: Outcome.t()
  def of_verdict(verdict, options \\ %{})
  def of_verdict(:success, _), do: %Outcome{kind: :successes}
  def of_verdict(:ignore, _), do: %Outcome{kind: :ignored}
  def of_verdict(:failure, options), do: of_verdict({:failure, :error, []}, options)
  def of_verdict({:success, opts}, _), do: Enum.reduce(opts, of_verdict(:success), &option/2)
  def of_verdict({:failure, reason}, options), do: of_verdict({:failure, reason, []}, options)

  def of_verdict({:failure, reason, opts}, options) do
    stated? = is_binary(reason) and opts[:stated] != false
    outcome = failure(reason, %Reason{term: reason, stated: stated?}, opts[:class], options)
    Enum.reduce(opts, outcome, &option/2)
  end

  def of_verdict(other, _) do
    raise ArgumentError,
          "expected :success, :ignore, :failure or {:failure, reason}, got #{inspect(other)}"
  end

  @doc "The outcome of a call that has raised, thrown or exited. It runs the program's code too."
  @spec of_raise(:error | :exit | :throw, term(), CallOptions.t()) :: Outcome.t()
  def of_raise(kind, error, options) do
    reason = if is_exception(error), do: Text.describe(error), else: {kind, error}
    failure(error, %Reason{term: reason, raised: {error}}, nil, options)
  end

  @doc "The outcome of a call whose process has exited, for a cause of `Failure.of_exit/3`."
  @spec of_exit(term()) :: Outcome.t()
  def of_exit(:cancelled), do: of_verdict(:ignore)
  def of_exit(:timeout), do: Outcome.prepare(of_verdict({:failure, :timeout, class: :timeout}))

  def of_exit({:crashed, error}) do
    class = Failure.class(error)
    type = Reason.summary(error) || Text.type(error, class && Text.of(class))
    text = "the calling process has crashed: " <> type

    if Failure.unrelated_to_dependency?(error),
      do: ignored(error),
      else:
        text
        |> failure(%Reason{term: text, stated: true}, class, %{})
        |> with_findings(error, Facts.search(error))
        |> Outcome.prepare()
  end

  @doc "Applies the rule of a failure. Its names precede its class, unless that class is ignored."
  @spec apply_rules(Outcome.t(), map()) :: Outcome.t()
  def apply_rules(outcome, classes) when classes == %{}, do: outcome

  def apply_rules(outcome, classes) do
    with names = Enum.map(outcome.names, &if(is_atom(&1), do: inspect(&1), else: &1)),
         names = if(classes[rule(classes, outcome.class)]["ignored"], do: [], else: names),
         class = Enum.find(names, outcome.class, &(classes[&1] && !classes[&1]["implied"])),
         rule when rule != nil <- rule(classes, class) do
      kind = if classes[rule]["ignored"], do: :ignored, else: outcome.kind
      %{outcome | kind: kind, class: class, rule: rule}
    else
      _ -> outcome
    end
  end

  defp rule(classes, class) when is_map_key(classes, class), do: class

  defp rule(classes, <<a, b, c>>) when a in ~c"45" and b in ?0..?9 and c in ?0..?9,
    do: if(is_map_key(classes, <<a, "xx">>), do: <<a, "xx">>)

  defp rule(_classes, _class), do: nil

  defp failure(error, reason, named, options) do
    named = named || choose(options, :classify, error)
    found = Facts.search(error)

    if named == :ignore or (named == nil and Failure.unrelated_to_dependency?(error)) or
         (found[:status] == 503 and Facts.rejected_by_proxy?(error)) do
      ignored(error)
    else
      class =
        with class when class != nil <- named || Failure.class(error), do: Text.of(class, 64)

      outcome = %Outcome{
        kind: :failures,
        reason: %{reason | chosen: choose(options, :reason, error), class: class},
        class: class,
        class_facts: if(class == "timeout", do: %{timeout: true})
      }

      if named, do: outcome, else: with_findings(outcome, error, found)
    end
  end

  defp with_findings(outcome, error, found) do
    facts = if not Settings.get().standalone, do: Facts.to_report(found, outcome.class)
    outcome = %{outcome | client_error?: ClientErrors.facts?(found)}
    outcome = %{outcome | names: Failure.names(error), pool_timeout: Failure.pool_timeout?(error)}

    # By its class alone, a client error would be a failure that the program has stated.
    if facts && not outcome.client_error? && Facts.repeat?(facts, outcome.class),
      do: %{outcome | class_facts: facts},
      else: %{outcome | facts: facts}
  end

  defp ignored(error), do: %Outcome{kind: :ignored, rejected_by: Failure.rejected_by(error)}

  defp choose(options, key, error) when is_map_key(options, key) do
    options[key].(error) || nil
  catch
    kind, cause ->
      Log.warning(
        "the function of the option #{key} has failed: #{kind} #{Text.type(cause, nil)}"
      )

      # The program does not want the error's own text to be sent.
      if key == :reason, do: Text.type(error, nil)
  end

  defp choose(_options, _key, _error), do: nil

  defp option({:retry_after, ms}, outcome)
       when is_number(ms) and ms > 0 and outcome.kind != :ignored do
    ms = min(ceil(ms), @max_retry_after)
    answer? = outcome.facts[:status] || outcome.facts[:codes]
    facts = if answer?, do: Map.put_new(outcome.facts, :retry_after_ms, ms), else: outcome.facts

    %{
      outcome
      | facts: facts,
        client_error?: false,
        details: Map.put(outcome.details, :retry_after_ms, ms)
    }
  end

  # `Brama.Outcome.Response` sets this option. Rejected callers must not get another caller's
  # response.
  defp option({:response, kind}, %{kind: :failures} = outcome) when kind in [:failed, :forbidden],
    do: put_in(outcome.reason.hidden, true)

  defp option({:response, %{headers: _} = response}, %{kind: :successes} = outcome),
    do: %{outcome | client_error_status: Response.status(response)}

  defp option({:metadata, %{} = metadata}, outcome) do
    texts = Text.metadata(metadata)
    texts = if :erlang.external_size(texts) <= @max_metadata_bytes, do: texts, else: %{}
    %{outcome | metadata: metadata, details: Map.put(outcome.details, :metadata, texts)}
  end

  defp option(_other, outcome), do: outcome
end
