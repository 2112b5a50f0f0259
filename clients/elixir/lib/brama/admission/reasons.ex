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

  alias Brama.Outcome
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

  defp add_failure(entries, reason, text) do
    entry = entry(text, reason.term, reason.hidden)
    add(entries, %{entry | sent: Reason.sent(reason, text), failed_at: Clock.now()}, reason.id)
  end

  defp add_command(entries, nil), do: entries

  defp add_command(entries, {text, term}),
    do: add(entries, entry(text, term, false), System.unique_integer([:monotonic]))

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

  defp add(entries, entry, id),
    do: [%{entry | id: id} | entries] |> Enum.sort_by(& &1.id, :desc) |> Enum.take(@max_entries)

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
  def expect(circuit, reason), do: update_in(circuit.reasons, &add_command(&1, reason))

  @doc "Sets the reason of the last failure. A text that is not made yet comes by `prepared/3`."
  @spec put_failure(State.t(), Outcome.t()) :: State.t()
  def put_failure(circuit, %{details: %{reason: %Reason{} = reason}}),
    do: put_in(circuit.reports.unprepared, reason)

  def put_failure(circuit, outcome), do: put_text(circuit, Outcome.reason(outcome), outcome.text)

  @doc "Takes the text of a reason, which the process that sends the reports has now made."
  @spec prepared(State.t(), Reason.t(), String.t()) :: State.t()
  def prepared(%{reports: %{unprepared: %{id: id}}} = circuit, %{id: id} = reason, text),
    do: put_text(circuit, reason, text)

  # The text is that of an earlier failure, so the status stays as it is. While all calls are
  # rejected, the text is dropped, so that it cannot push the reason of those rejections out of
  # `reasons`.
  def prepared(%{gate: %{admit: :none}} = circuit, _reason, _text), do: circuit
  def prepared(circuit, reason, text), do: remember(circuit, reason, text)

  @spec put_text(State.t(), Reason.t(), String.t() | nil) :: State.t()
  def put_text(circuit, reason, text),
    do: circuit |> remember(reason, text) |> put_sent(Reason.sent(reason, text))

  defp remember(circuit, reason, text),
    do: update_in(circuit.reasons, &add_failure(&1, reason, text))

  @doc "Sets the reason in the status to a text that the cluster knows."
  @spec put_sent(State.t(), String.t() | nil) :: State.t()
  def put_sent(circuit, sent) do
    circuit = put_in(circuit.reports.unprepared, nil)
    put_in(circuit.status.reason, sent)
  end
end
