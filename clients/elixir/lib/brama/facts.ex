defmodule Brama.Facts do
  @moduledoc false
  # What the dependency has said with a failure: "Facts" in docs/internals/protocol.md. It reads
  # errors by their shapes, and runs none of their code.
  #
  # An error has *causes*, which are errors themselves, and *parts*, such as its response and the
  # body of that. The walks through both are bounded.

  alias Brama.Settings
  alias Brama.Facts.{Headers, Shape}

  @type t :: %{
          optional(:status) => 100..599,
          optional(:codes) => [String.t()],
          optional(:timeout | :network) => true,
          optional(:retry_after_ms) => non_neg_integer()
        }

  @max_terms 32
  @max_answers 3
  @max_codes 4

  @doc "The facts of a failure with this class, or `nil` if they say no more than the class."
  @spec of(term(), String.t() | nil) :: t() | nil
  def of(error, _class) when is_atom(error) or is_binary(error), do: nil

  def of(error, class) do
    levels = walk([error], &Shape.causes/1, @max_terms, [])
    troubles = for level <- levels, cause <- level, do: Shape.trouble(cause)
    {status, errors} = answer(levels)
    parts = Enum.concat(walk(Enum.reverse(errors), &Shape.parts/1, @max_terms, []))
    codes = if Settings.get().reasons == :type, do: [], else: codes(parts, status && errors)
    status = if is_integer(status), do: status

    facts = %{
      status: status,
      codes: codes,
      timeout: class == "timeout" or :timeout in troubles,
      network: :network in troubles and (status != nil or codes != []),
      retry_after_ms: retry_after(parts)
    }

    facts = Map.reject(facts, fn {_, value} -> value in [nil, false, []] end)
    if not Enum.all?(facts, &repeats?(&1, class)), do: facts
  end

  # The terms by their depth, the innermost first.
  defp walk(terms, _next, left, levels) when terms == [] or left == 0, do: levels

  defp walk(terms, next, left, levels) do
    level = for term <- Enum.take(terms, left), do: Shape.normalize(term)
    walk(Enum.flat_map(level, next), next, left - length(level), [Enum.reverse(level) | levels])
  end

  # The innermost status, and the errors that have it. In a group the highest one counts, so that a
  # wrong request hides no error of the server.
  defp answer(levels) do
    status =
      Enum.find_value(levels, fn level ->
        Enum.max(for(error <- level, status = Shape.status(error), do: status), fn -> nil end)
      end)

    errors = for level <- levels, %{} = error <- level, Shape.status(error) == status, do: error
    {status, Enum.take(errors, @max_answers)}
  end

  defp codes(parts, answers) do
    type = for %module{__exception__: true} <- answers || [], do: Shape.plain_name(module)
    type = type |> Enum.filter(&code?/1) |> Enum.take(1)
    ranked = parts |> Enum.flat_map(&Shape.codes/1) |> List.keysort(0)
    own = for {_rank, code} <- ranked, code?(code), uniq: true, do: :binary.copy(code)
    Enum.take(own -- type, @max_codes - length(type)) ++ type
  end

  defp code?(<<first, rest::binary>> = code)
       when (first in ?a..?z or first in ?A..?Z) and byte_size(code) <= 64,
       do: code != "error" and word?(rest)

  defp code?(_text), do: false

  defp word?(<<char, rest::binary>>)
       when char in ?a..?z or char in ?A..?Z or char in ?0..?9 or char in ~c"_.-",
       do: word?(rest)

  defp word?(rest), do: rest == ""

  defp retry_after(parts) do
    headers = for part <- parts, headers = Shape.headers(part), do: headers

    Enum.find_value(headers, &Headers.duration(Headers.get(&1, "retry-after-ms"), 1)) ||
      Enum.find_value(headers, &Headers.retry_after/1) ||
      Enum.find_value(parts, &Shape.retry_after/1)
  end

  defp repeats?({:status, status}, class), do: Integer.to_string(status) == class
  defp repeats?({:codes, codes}, class), do: codes == [class]
  defp repeats?({:timeout, true}, class), do: class == "timeout"
  defp repeats?(_fact, _class), do: false
end
