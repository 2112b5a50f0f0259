defmodule Brama.Outcome do
  @moduledoc "How a call has ended."

  alias Brama.Text

  @typedoc """
  The options are those of `Brama.success/2` and `Brama.failure/2`.

  Without `:class`, a failure has the class of its reason: an atom itself, or the `status` or the
  atom `reason` of a map.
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
  # class if it has a count of its own. `picked` calls count as consecutive. `was_slow` marks the
  # end of a slow call.
  defstruct [:kind, :reason, :class, :rule, :generation, :permit_id] ++
              [count: 1, picked: 0, was_slow: false, metadata: %{}, details: %{}]

  @max_metadata_bytes 2_048
  @max_retry_after 30 * 86_400_000

  @doc false
  @spec new(verdict()) :: t()
  def new(:success), do: %__MODULE__{kind: :successes}
  def new(:ignore), do: %__MODULE__{kind: :ignored}
  def new(:failure), do: new({:failure, :error, []})
  def new({:success, opts}), do: Enum.reduce(opts, new(:success), &option/2)
  def new({:failure, reason}), do: new({:failure, reason, []})

  def new({:failure, reason, opts}) do
    class = opts[:class] || class(reason)
    details = if reason == nil, do: %{}, else: %{reason: Text.redacted(reason)}
    outcome = %__MODULE__{kind: :failures, reason: reason, details: details}
    Enum.reduce(opts, %{outcome | class: class && Text.of(class, 64)}, &option/2)
  end

  def new(other) do
    raise ArgumentError,
          "expected :success, :ignore, :failure or {:failure, reason}, got #{inspect(other)}"
  end

  @doc false
  @spec class(term()) :: atom() | integer()
  def class(%{status: status}) when is_integer(status), do: status
  def class(%{reason: reason}) when is_atom(reason), do: reason
  def class({:timeout, _call}), do: :timeout
  def class(reason), do: if(is_atom(reason) and not is_boolean(reason), do: reason)

  defp option({:retry_after, ms}, outcome) when is_number(ms) and ms > 0,
    do: put_in(outcome.details[:retry_after_ms], min(ceil(ms), @max_retry_after))

  defp option({:metadata, %{} = metadata}, outcome) do
    texts = Text.metadata(metadata)
    texts = if :erlang.external_size(texts) <= @max_metadata_bytes, do: texts, else: %{}
    %{outcome | metadata: metadata, details: Map.put(outcome.details, :metadata, texts)}
  end

  defp option(_other, outcome), do: outcome
end
