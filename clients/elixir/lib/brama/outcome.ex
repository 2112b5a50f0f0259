defmodule Brama.Outcome do
  @moduledoc "How a call has ended."

  alias Brama.Log
  alias Brama.Base.{CallOptions, Settings, Text}
  alias Brama.Outcome.{Facts, Failure, Reason}

  @typedoc """
  The options are those of `Brama.success/2` and `Brama.failure/2`.

  Without `:class`, a failure has the class of its reason: `timeout`, an HTTP status, the name of a
  gRPC code, or an atom. A rule of the circuit for the reason's struct or atom precedes that, unless
  the circuit ignores the class. The failure is ignored if the reason is a rejection by a circuit, a
  cancellation, or a mistake of the caller such as an invalid header. The timeout of a local pool is
  ignored only if a call of the circuit has succeeded in this VM meanwhile.
  """
  @type verdict ::
          :success
          | :ignore
          | :failure
          | {:success, keyword()}
          | {:failure, reason :: term()}
          | {:failure, reason :: term(), keyword()}

  @typedoc false
  @type t :: %__MODULE__{}

  # `kind` is a field of the protocol's summary, and `details` are fields of its item. `rule` is the
  # class or range that has its count. `picked` calls count as consecutive. `was_slow` marks the
  # end of a slow call. `reason` is the term for this VM. The fleet gets the text of `chosen`, or
  # else that of `reason`. The term is `hidden` from rejected callers if the program has chosen.
  # `names`, `rejected_by` and `pool_timeout` are those of `Brama.Outcome.Failure`, and `facts` those of
  # `Brama.Outcome.Facts`. `class_facts` only repeat the class, so they are sent only with `duration_ms`.
  defstruct [:kind, :reason, :chosen, :class, :rule, :generation, :permit_id, :rejected_by] ++
              [
                facts: nil,
                class_facts: nil,
                duration_ms: nil,
                count: 1,
                picked: 0,
                was_slow: false,
                hidden: false,
                names: [],
                pool_timeout: false
              ] ++
              [metadata: %{}, details: %{}]

  @max_metadata_bytes 2_048
  @max_retry_after 30 * 86_400_000

  # This and `raised/4` run the program's code, so they are for the calling process.
  @doc false
  @spec new(verdict(), CallOptions.t()) :: t()
  def new(verdict, options \\ %{})
  def new(:success, _), do: %__MODULE__{kind: :successes}
  def new(:ignore, _), do: %__MODULE__{kind: :ignored}
  def new(:failure, options), do: new({:failure, :error, []}, options)
  def new({:success, opts}, _), do: Enum.reduce(opts, new(:success), &option/2)
  def new({:failure, reason}, options), do: new({:failure, reason, []}, options)

  def new({:failure, reason, opts}, options),
    do: Enum.reduce(opts, failure(reason, reason, opts[:class], options), &option/2)

  def new(other, _) do
    raise ArgumentError,
          "expected :success, :ignore, :failure or {:failure, reason}, got #{inspect(other)}"
  end

  @doc false
  @spec raised(:error | :exit | :throw, term(), Exception.stacktrace(), CallOptions.t()) :: t()
  def raised(kind, cause, stacktrace, options) do
    error = Exception.normalize(kind, cause, stacktrace)
    reason = if is_exception(error), do: Text.describe(error), else: {kind, error}
    failure(error, reason, nil, options)
  end

  # The outcome of a call whose process has exited, for a cause of `Brama.Outcome.Failure.of_exit/3`.
  @doc false
  @spec abandoned(term()) :: t()
  def abandoned(:cancelled), do: new(:ignore)
  def abandoned(:timeout), do: prepare(failure(:timeout, :timeout, :timeout, %{}))

  def abandoned({:crashed, error}) do
    class = Failure.class(error)
    text = "the calling process has crashed: " <> Text.type(error, class && Text.of(class))

    if Failure.blameless?(error),
      do: ignored(error),
      else: text |> failure(text, class, %{}) |> with_findings(error) |> prepare()
  end

  # The reason of a failure that has no text yet, or `nil`.
  @doc false
  @spec unprepared(t()) :: Reason.t() | nil
  def unprepared(%{kind: :failures, details: details} = outcome)
      when not is_map_key(details, :reason) and (outcome.chosen != nil or outcome.reason != nil),
      do: %{Reason.new(outcome.reason, outcome.chosen, outcome.class) | hidden: outcome.hidden}

  def unprepared(_outcome), do: nil

  # Gives a failure its text now, for one that other callers see before its report.
  @doc false
  @spec prepare(t()) :: t()
  def prepare(outcome) do
    case unprepared(outcome) do
      nil -> outcome
      reason -> put_in(outcome.details[:reason], Reason.text(reason, Reason.deadline()))
    end
  end

  defp failure(error, reason, named, options) do
    named = named || choose(options, :classify, error)

    if named == :ignore or (named == nil and Failure.blameless?(error)) do
      ignored(error)
    else
      class =
        with class when class != nil <- named || Failure.class(error), do: Text.of(class, 64)

      type = if Settings.get().reasons == :type, do: Text.type(error, class)
      chosen = choose(options, :reason, error) || type

      outcome = %__MODULE__{
        kind: :failures,
        reason: reason,
        chosen: chosen || Failure.without_body(error),
        hidden: chosen != nil,
        class: class,
        class_facts: if(class == "timeout", do: %{timeout: true})
      }

      if named, do: outcome, else: with_findings(outcome, error)
    end
  end

  defp with_findings(outcome, error) do
    facts = if not Settings.get().standalone, do: Facts.of(error, outcome.class)
    outcome = %{outcome | names: Failure.names(error), pool_timeout: Failure.pool_timeout?(error)}

    if facts && Facts.repeat?(facts, outcome.class),
      do: %{outcome | class_facts: facts},
      else: %{outcome | facts: facts}
  end

  defp ignored(error), do: %__MODULE__{kind: :ignored, rejected_by: Failure.rejected_by(error)}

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

  defp option({:retry_after, ms}, outcome) when is_number(ms) and ms > 0 do
    ms = min(ceil(ms), @max_retry_after)
    answer? = outcome.facts[:status] || outcome.facts[:codes]
    facts = if answer?, do: Map.put_new(outcome.facts, :retry_after_ms, ms), else: outcome.facts
    %{outcome | facts: facts, details: Map.put(outcome.details, :retry_after_ms, ms)}
  end

  # Of `Brama.HTTP`. Rejected callers must not get the response to another caller.
  defp option({:response, kind}, outcome) when kind in [:failed, :forbidden],
    do: %{outcome | hidden: true}

  defp option({:metadata, %{} = metadata}, outcome) do
    texts = Text.metadata(metadata)
    texts = if :erlang.external_size(texts) <= @max_metadata_bytes, do: texts, else: %{}
    %{outcome | metadata: metadata, details: Map.put(outcome.details, :metadata, texts)}
  end

  defp option(_other, outcome), do: outcome
end
