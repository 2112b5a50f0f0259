defmodule Brama.Admission.Reasons do
  @moduledoc false
  # The last reasons of one circuit in this VM, the newest first. The cluster knows only what was
  # sent. When that comes back in a view or an event, the program gets its own error again.

  alias Brama.Base.{Clock, Text}
  alias Brama.Outcome.Reason

  @typedoc "`text` is the cleaned text of `term`. `shown` is what rejected callers get."
  @type entry :: %{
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

  @spec add_failure(t(), Reason.t(), String.t() | nil) :: t()
  def add_failure(entries, reason, text) do
    entry = entry(text, reason.term, reason.hidden)
    add(entries, %{entry | sent: Reason.sent(reason, text), failed_at: Clock.now()})
  end

  @spec add_command(t(), {String.t(), term()} | nil) :: t()
  def add_command(entries, nil), do: entries
  def add_command(entries, {text, term}), do: add(entries, entry(text, term, false))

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
  defp add(entries, entry), do: Enum.take([entry | entries], @max_entries)

  defp entry(text, term, hidden?),
    do: %{sent: text, text: text, term: term, shown: shown(text, term, hidden?), failed_at: nil}

  # Programs match on the reason, so it is the term where possible. But they also show it to users,
  # so a term that can have secrets is replaced by its cleaned text.
  defp shown(text, term, hidden?) when hidden? or term == text, do: text
  defp shown(_text, term, _hidden?) when is_binary(term), do: Text.redacted(term)
  defp shown(text, term, _hidden?), do: if(Text.harmless?(term, text), do: term, else: text)
end
