defmodule Brama.Outcome.Facts do
  @moduledoc false
  # What the dependency has said with a failure: "Facts" in docs/internals/protocol.md. It reads
  # errors by their shapes, and runs none of their code.
  #
  # An error has *causes*, which are errors themselves, and *parts*, such as its response and the
  # body of that. The walks through both are bounded.

  alias Brama.Outcome.Facts.{Chains, Databases, Headers, Shape}

  @type t :: %{
          optional(:status) => 100..599,
          optional(:codes | :types) => [String.t()],
          optional(:sqlstate) => String.t(),
          optional(:number) => pos_integer(),
          optional(:members) => [t()],
          optional(:fatal | :timeout | :network) => true,
          optional(:retry_after_ms) => non_neg_integer()
        }

  @max_terms 32
  @max_answers 3
  @max_codes 4
  @max_types 4
  @max_members 8

  @doc "What a failure with this class reports of the facts that `search/1` has found, or `nil`."
  @spec to_report(t(), String.t() | nil) :: t() | nil
  def to_report(found, class) do
    case found do
      %{members: _} when class == "timeout" -> %{timeout: true}
      facts when class == "timeout" -> Map.put(facts, :timeout, true)
      facts -> if Map.delete(facts, :network) != %{}, do: facts
    end
  end

  @doc "All facts of the error."
  @spec search(term()) :: t()
  def search(error) when is_atom(error), do: %{}

  def search(message) when is_binary(message),
    do: if(code = Databases.code(message), do: search(%{code: code}), else: %{})

  def search(error) do
    normalized = Shape.normalize(error)
    if Shape.bare?(normalized), do: of_bare(normalized), else: search_chains(error)
  end

  defp of_bare(error) do
    facts = if trouble = Shape.trouble(error), do: %{trouble => true}, else: %{}
    if type = Shape.type(error), do: Map.put(facts, :types, [type]), else: facts
  end

  defp search_chains(error) do
    {chains, cut?} = Chains.of(error)
    members = chains |> Enum.map(&of_chain/1) |> merge_equal()

    members =
      if cut? or length(members) > @max_members,
        do: Enum.take(members -- [%{}], @max_members - 1) ++ [%{}],
        else: members

    if match?([_, _ | _], members), do: %{members: members}, else: List.first(members, %{})
  end

  @doc "Whether `brama proxy` has answered in place of the dependency."
  @spec rejected_by_proxy?(term()) :: boolean()
  def rejected_by_proxy?(error) do
    {chains, _cut?} = Chains.of(error)
    parts = Enum.concat(walk(Enum.concat(chains), &Shape.parts/1, @max_terms, []))
    Enum.any?(parts, &Headers.get(Shape.headers(&1), "brama-rejected"))
  end

  @doc "Whether the facts say no more than the class."
  @spec repeat?(t(), String.t() | nil) :: boolean()
  def repeat?(facts, class), do: Enum.all?(facts, &repeats?(&1, class))

  @doc "A term that is equal for facts that differ only in the lengths of their times."
  @spec key(t()) :: term()
  def key(%{members: members}), do: Enum.map(members, &key/1)
  def key(facts), do: Map.replace(facts, :retry_after_ms, :any)

  defp merge_equal([]), do: []

  defp merge_equal([first | rest]) do
    {equal, others} = Enum.split_with(rest, &(key(&1) == key(first)))
    [Enum.max_by([first | equal], & &1[:retry_after_ms]) | merge_equal(others)]
  end

  defp of_chain(chain) do
    troubles = Enum.map(chain, &Shape.trouble/1)
    answer = Enum.find_value(chain, &Shape.status/1)
    errors = for %{} = error <- chain, Shape.status(error) == answer, do: error
    # Two gRPC codes are different answers.
    errors = Enum.take(errors, if(answer == :none, do: 1, else: @max_answers))
    errors = if answer, do: errors, else: Enum.map(errors, &without_message/1)
    parts = Enum.concat(walk(Enum.reverse(errors), &Shape.parts/1, @max_terms, []))
    typed? = answer == nil or is_binary(answer)

    facts = %{
      status: is_integer(answer) && answer,
      sqlstate: is_binary(answer) && answer,
      codes: codes(parts, not typed? && errors),
      types: typed? && types(chain),
      number: typed? && Enum.find_value(chain, &Databases.number/1),
      fatal: Enum.any?(chain, &Databases.fatal?/1),
      timeout: :timeout in troubles,
      network: :network in troubles,
      retry_after_ms: retry_after(parts)
    }

    Map.reject(facts, fn {_, value} -> value in [nil, false, []] end)
  end

  # Outside an answer, a text in this field is a message, also if it has only one word.
  defp without_message(%{reason: text} = error) when is_binary(text), do: %{error | reason: nil}
  defp without_message(error), do: error

  defp types(chain) do
    names = for error <- chain, name = Shape.type(error), uniq: true, do: name
    Enum.take(names, @max_types)
  end

  # The terms by their depth, the innermost first.
  defp walk(terms, _next, left, levels) when terms == [] or left == 0, do: levels

  defp walk(terms, next, left, levels) do
    level = for term <- Enum.take(terms, left), do: Shape.normalize(term)
    walk(Enum.flat_map(level, next), next, left - length(level), [Enum.reverse(level) | levels])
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
