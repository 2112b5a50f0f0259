defmodule Brama.Outcome.Facts.Chains do
  @moduledoc false
  # Splits an error into chains of causes, one for each member of a group.
  #
  # Elixir has no type for a group. A list is one if it contains an error. Other terms have one
  # chain for each error in them, and their remaining terms belong to all of these chains.

  alias Brama.Outcome.Failure
  alias Brama.Outcome.Facts.Shape

  @typedoc "Normalized terms, the innermost first."
  @type chain :: [term()]

  @max_terms 512
  # So many elements show whether a list is a group.
  @sample 8
  # A keyword list with one of these keys describes one error.
  @fields ~w(status status_code http_status response reason cause)a
  # A pair with one of these tags is a failed result, and no entry of a keyword list.
  @error_tags ~w(error exit EXIT throw badrpc)a

  @doc "The chains, and whether the search has reached its limit."
  @spec of(term()) :: {[chain()], boolean()}
  def of(error) do
    {chains, left} = walk(error, false, @max_terms)
    {Enum.uniq(chains), left < 0}
  end

  # `answered?` says that an error around the term has a status.
  defp walk(_term, _answered?, left) when left <= 0, do: {[], -1}
  defp walk([byte | _], _answered?, left) when is_integer(byte), do: {[[]], left - 1}

  defp walk(list, answered?, left) when is_list(list) do
    {sample, rest} = list |> Shape.first(left) |> Enum.split(@sample)
    {branches, left} = walk_each(sample, answered?, left - 1)
    # Plain maps inside an answer are its details, such as the invalid fields of a request.
    member? = &(Shape.error?(&1) or (is_map(&1) and not answered?))

    if Enum.any?(branches, &contains?(&1, member?)) and not Enum.any?(sample, &field?/1) do
      {more, left} = walk_each(rest, answered?, left)
      members = Enum.zip(sample ++ rest, branches ++ more)
      {for({term, chains} <- members, failed?(term, chains), chain <- chains, do: chain), left}
    else
      {join(branches, []), left}
    end
  end

  defp walk(term, answered?, left) do
    term = Shape.normalize(term)
    answered? = answered? or Shape.status(term) != nil
    {branches, left} = walk_each(Shape.causes(term), answered?, left - 1)
    # A member must not get the codes of the others through the error around them.
    group? = is_map(term) and not answered? and Enum.any?(branches, &match?([_, _ | _], &1))
    {join(branches, [if(group?, do: Map.delete(term, :errors), else: term)]), left}
  end

  defp walk_each(terms, answered?, left),
    do: Enum.map_reduce(terms, left, &walk(&1, answered?, &2))

  defp join(branches, outer) do
    forks? = fn chains -> match?([_, _ | _], chains) or contains?(chains, &Shape.error?/1) end
    {errors, details} = Enum.split_with(branches, forks?)
    shared = Enum.concat(Enum.concat(details)) ++ outer
    if errors == [], do: [shared], else: for(chain <- Enum.concat(errors), do: chain ++ shared)
  end

  defp contains?(chains, fun), do: Enum.any?(chains, &Enum.any?(&1, fun))
  defp field?(term), do: match?({key, _} when key in @fields, term)

  # The results of tasks also have successes, cancellations and rejections.
  defp failed?({:ok, {tag, _} = result}, chains) when tag in [:ok, :error],
    do: failed?(result, chains)

  defp failed?({:ok, _value}, chains), do: contains?(chains, &(Shape.status(&1) in 300..599))
  defp failed?({:exit, reason}, _chains) when reason in [:shutdown, :killed], do: false
  defp failed?({:exit, {:shutdown, _}}, _chains), do: false
  defp failed?(_group, [_, _ | _]), do: true
  defp failed?(term, chains), do: not label?(term, chains) and Failure.rejected_by(term) == nil

  # An atom or a text describes the error beside it, as in `[:lookup, response]`.
  defp label?(term, chains),
    do: plain?(term) and not contains?(chains, &(Shape.error?(&1) or Shape.trouble(&1) != nil))

  defp plain?({key, value}) when is_atom(key) and key not in @error_tags, do: plain?(value)
  defp plain?(list) when is_list(list), do: Enum.all?(Shape.first(list, @sample), &plain?/1)
  defp plain?(term), do: (is_atom(term) and term != :error) or is_binary(term) or is_number(term)
end
