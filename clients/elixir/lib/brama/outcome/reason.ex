defmodule Brama.Outcome.Reason do
  @moduledoc false
  # The reason of a failure before it is a text without secrets. Of many failures, only the last is
  # reported, so a call leaves this work to the reporter.
  #
  # The text of a term comes from the program's code: `Inspect`, or the message of an exception.
  # That code runs in a process of its own, which has a deadline.

  alias Brama.Base.{Clock, Settings, Text}

  # `term` is the reason for this VM. The text is that of `chosen`, or else that of `term`.
  # Rejected callers get the text in place of a `hidden` term. The fleet gets the `summary` in place
  # of the text, if there is one. A later reason has a greater `id`.
  defstruct [:id, :term, :chosen, :class, :summary, hidden: false]

  @type t :: %__MODULE__{
          id: integer(),
          term: term(),
          chosen: term(),
          class: String.t() | nil,
          summary: String.t() | nil,
          hidden: boolean()
        }

  @least_wait 50

  @spec new(term(), term(), String.t() | nil) :: t()
  def new(term, chosen, class) do
    id = System.unique_integer([:monotonic])
    %__MODULE__{id: id, term: term, chosen: chosen, class: class}
  end

  @doc "What the fleet gets. A summary is not cleaned, because `BadToken:` looks like a label."
  @spec sent(t(), String.t() | nil) :: String.t() | nil
  def sent(%{summary: nil}, text), do: text
  def sent(%{summary: summary}, _text), do: summary |> Text.escaped() |> Text.of()

  @doc "The deadline for `text/2`. It leaves most of its time to a hold that waits for the report."
  @spec deadline() :: integer()
  def deadline, do: Clock.deadline(max(div(Settings.get().acquire_timeout, 4), @least_wait))

  @doc "The text, or the type of the error if the program's code has not given one by `until`."
  @spec text(t(), integer()) :: String.t()
  def text(reason, until) do
    source = reason.chosen || reason.term

    if plain?(source) or Clock.passed?(until) do
      text_at_once(reason)
    else
      {pid, monitor} = spawn_monitor(__MODULE__, :exit_with_text, [source])
      # Unlike a timeout of `receive`, this also works if the calling process is killed.
      {:ok, timer} = :timer.kill_after(Clock.left(until), pid)

      receive do
        {:DOWN, ^monitor, :process, _, result} ->
          :timer.cancel(timer)
          if match?({__MODULE__, _}, result), do: elem(result, 1), else: text_at_once(reason)
      end
    end
  end

  @doc false
  @spec exit_with_text(term()) :: no_return()
  def exit_with_text(source), do: exit({__MODULE__, Text.redacted(source)})

  @doc "The text, or the type of the error if the text needs the program's code."
  @spec text_at_once(t()) :: String.t()
  def text_at_once(reason) do
    source = reason.chosen || reason.term
    Text.redacted(if plain?(source), do: source, else: Text.type(source, reason.class))
  end

  defp plain?(source), do: is_binary(source) or is_atom(source)
end
