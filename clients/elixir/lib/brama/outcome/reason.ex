defmodule Brama.Outcome.Reason do
  @moduledoc false
  # The reason of a failure. Of many failures, only the last is reported, so a call keeps just the
  # error, and the reporter makes the texts from it.
  #
  # The text of a term comes from the program's code: `Inspect`, or the message of an exception.
  # That code runs in a process of its own, which has a deadline.

  alias Brama.Base.{Clock, Settings, Text}
  alias Brama.Outcome.{Facts, Failure, Refusal, Summary}

  # `term` is the reason for this VM. If the call has raised, thrown or exited, `raised` is
  # `{error}`, and otherwise the error is `term`. The program can have `chosen` a reason with the
  # option `:reason`, or have `stated` it as a text. A later reason has a greater `id`.
  #
  # `prepare/2` sets `text`, which has no secrets, and `sent`, which the fleet gets. Rejected
  # callers get that text in place of a `hidden` term.
  defstruct [:id, :term, :raised, :chosen, :class, :text, :sent, stated: false, hidden: false]

  @type t :: %__MODULE__{}

  @least_wait 50

  @doc "Whether the reason needs `prepare/2`. A failure can also have no reason at all."
  @spec pending?(t() | nil) :: boolean()
  def pending?(%{text: nil} = reason), do: reason.chosen != nil or reason.term != nil
  def pending?(_reason), do: false

  @doc "The deadline for `prepare/2`. It leaves most time to a hold that waits for the report."
  @spec deadline() :: integer()
  def deadline, do: Clock.deadline(max(div(Settings.get().acquire_timeout, 4), @least_wait))

  @doc """
  Makes the texts. If the program's code has not given one by `until`, the text is the error's type.
  With `:now`, none of that code runs.
  """
  @spec prepare(t(), integer() | :now) :: t()
  def prepare(%{chosen: nil} = reason, until) do
    {error} = reason.raised || {reason.term}
    response = Failure.without_body(error)
    refusal = if response == nil, do: Refusal.without_values(error)
    text = text(response || refusal || reason.term, reason.class, until)
    summary = if not reason.stated, do: summary(error)
    # A summary is not cleaned, because `BadToken:` looks like the label of a secret.
    sent = if summary, do: summary |> Text.escaped() |> Text.of(), else: text
    # The message with which a database refuses a value quotes that value.
    hidden? = reason.hidden or (refusal != nil and is_binary(reason.term))
    %{reason | text: text, sent: sent, hidden: hidden?, raised: nil}
  end

  def prepare(reason, until) do
    text = text(reason.chosen, reason.class, until)
    %{reason | text: text, sent: text, hidden: true, raised: nil}
  end

  @doc "What the fleet gets in place of the error's text, or `nil` if it may have that text."
  @spec summary(term()) :: String.t() | nil
  # An atom is a literal of the program.
  def summary(error) do
    if not is_atom(error) and Settings.get().reasons == :type,
      do: Summary.of(error, Facts.search(error))
  end

  defp text(source, _class, _until) when is_binary(source) or is_atom(source),
    do: Text.redacted(source)

  defp text(source, class, until) do
    if until == :now or Clock.passed?(until) do
      Text.redacted(Text.type(source, class))
    else
      {pid, monitor} = spawn_monitor(__MODULE__, :exit_with_text, [source])
      # Unlike a timeout of `receive`, this also works if the calling process is killed.
      {:ok, timer} = :timer.kill_after(Clock.left(until), pid)

      receive do
        {:DOWN, ^monitor, :process, _, result} ->
          :timer.cancel(timer)
          if match?({__MODULE__, _}, result), do: elem(result, 1), else: text(source, class, :now)
      end
    end
  end

  @doc false
  @spec exit_with_text(term()) :: no_return()
  def exit_with_text(source), do: exit({__MODULE__, Text.redacted(source)})
end
