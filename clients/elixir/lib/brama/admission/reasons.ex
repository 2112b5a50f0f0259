defmodule Brama.Admission.Reasons do
  @moduledoc false
  # Maps the reasons of a circuit's last failures and commands back to their Elixir terms, and sets
  # the reason in its status.
  #
  # The cluster only knows the text that was sent. When that text comes back in a view or an event,
  # the program gets its original error again. The newest entry comes first.
  #
  # Texts are made in other processes, so they can arrive in any order. Many errors also have the
  # same text in the cluster. Entries are therefore sorted by `id`, the order of their failures.

  alias Brama.Admission.State
  alias Brama.Base.{Clock, Text}
  alias Brama.Outcome.Reason

  @typedoc "`text` is the cleaned text of `term`. `shown` is what rejected callers get."
  @type entry :: %{
          id: integer() | nil,
          sent: String.t() | nil,
          text: String.t() | nil,
          term: term(),
          shown: term(),
          failed_at: integer() | nil
        }
  @type t :: [entry()]

  @max_entries 4
  # For so many milliseconds, a failure can be the cause of rejections that begin.
  @recent 60_000

  @doc "A reason of another VM stands for itself."
  @spec find(t(), String.t() | nil) :: entry()
  def find(entries, sent), do: Enum.find(entries, &(&1.sent == sent)) || entry(sent, sent, false)

  @doc "The cleaned text of the last failure, if that is recent."
  @spec recent_text(t()) :: String.t() | nil
  def recent_text(entries), do: Enum.find(entries, &recent?/1)[:text]

  @doc "Many errors have the same summary, so an old one must not pass for that of another VM."
  @spec drop_old_summaries(t()) :: t()
  def drop_old_summaries(entries), do: Enum.filter(entries, &(&1.sent == &1.text or recent?(&1)))

  defp recent?(entry), do: entry.failed_at != nil and Clock.now() - entry.failed_at <= @recent

  defp add(circuit, entry) do
    entries = Enum.sort_by([entry | circuit.reasons], & &1.id, :desc)
    %{circuit | reasons: Enum.take(entries, @max_entries)}
  end

  defp entry(text, term, hidden?) do
    shown = shown(text, term, hidden?)
    %{id: nil, sent: text, text: text, term: term, shown: shown, failed_at: nil}
  end

  # Programs match on the reason, so it is the term where possible. But they also show it to users,
  # so a term that can have secrets is replaced by its cleaned text.
  defp shown(text, term, hidden?) when hidden? or term == text, do: text
  defp shown(_text, term, _hidden?) when is_binary(term), do: Text.redacted(term)
  defp shown(text, term, _hidden?), do: if(Text.harmless?(term, text), do: term, else: text)

  @doc "Replaces a reason of the cluster with the term that this VM has reported."
  @spec own_reason(map(), State.t()) :: map()
  def own_reason(status, circuit),
    do: %{status | reason: find(circuit.reasons, status.reason).term}

  @doc "Sets the reason of a command, as its text and the program's term."
  @spec put_command(State.t(), {String.t(), term()}) :: State.t()
  def put_command(circuit, {text, _term} = reason),
    do: circuit |> expect(reason) |> put_sent(text)

  @doc "Remembers the reason of a command that goes to the cluster."
  @spec expect(State.t(), {String.t(), term()} | nil) :: State.t()
  def expect(circuit, nil), do: circuit

  def expect(circuit, {text, term}),
    do: add(circuit, %{entry(text, term, false) | id: System.unique_integer([:monotonic])})

  @doc "Sets the reason of the last failure. A text that is not made yet comes by `prepared/2`."
  @spec put_failure(State.t(), Reason.t()) :: State.t()
  def put_failure(circuit, reason) do
    if Reason.pending?(reason),
      do: put_in(circuit.reports.unprepared, reason),
      else: circuit |> remember(reason) |> put_sent(reason.sent)
  end

  @doc "Takes a reason whose text the process that sends the reports has now made."
  @spec prepared(State.t(), Reason.t()) :: State.t()
  def prepared(%{reports: %{unprepared: %{id: id}}} = circuit, %{id: id} = reason),
    do: put_failure(circuit, reason)

  # The text is that of an earlier failure, so the status stays as it is. While all calls are
  # rejected, the text is dropped, so that it cannot push the reason of those rejections out of
  # `reasons`.
  def prepared(%{gate: %{admit: :none}} = circuit, _reason), do: circuit
  def prepared(circuit, reason), do: remember(circuit, reason)

  defp remember(circuit, reason) do
    entry = entry(reason.text, reason.term, reason.hidden)
    add(circuit, %{entry | id: reason.id, sent: reason.sent, failed_at: Clock.now()})
  end

  @doc "Sets the reason in the status to a text that the cluster knows."
  @spec put_sent(State.t(), String.t() | nil) :: State.t()
  def put_sent(circuit, sent) do
    circuit = put_in(circuit.reports.unprepared, nil)
    put_in(circuit.status.reason, sent)
  end
end
