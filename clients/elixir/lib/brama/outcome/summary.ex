defmodule Brama.Outcome.Summary do
  @moduledoc false
  # Describes an error without its text: "Reasons" in docs/internals/protocol.md. An atom is a
  # literal of the program, so it is no text. The tag of a tuple stands for its type.

  alias Brama.Outcome.{Facts, Failure}
  alias Brama.Outcome.Facts.{Chains, Shape}

  # DBConnection has the error of its socket only in its message.
  @quoted ~w(econnrefused econnreset econnaborted ehostunreach enetunreach etimedout nxdomain)
  @max_message 2_048
  @meaningless [nil, true, false, :ok, :error]

  @doc "`facts` are all facts of the error. In a group, the first failure gives the parts."
  @spec of(term(), Facts.t()) :: String.t()
  def of(error, %{members: [first | _]}), do: of(error, first)

  def of(error, facts) do
    {chains, _cut?} = Chains.of(error)
    {chain, type} = {List.first(chains, []), type(error)}
    answer = answer(error, facts)
    parts = Enum.uniq(answer ++ List.wrap(errno(error, chain, answer))) -- [type]

    case {type, parts, Enum.find_value(chain, &type/1)} do
      {nil, [], innermost} -> innermost || "error"
      {nil, _, _} -> Enum.join(parts, ", ")
      {_, [], innermost} when innermost in [nil, type] -> type
      {_, [], innermost} -> "#{type}: caused by #{innermost}"
      _ -> "#{type}: #{Enum.join(parts, ", ")}"
    end
  end

  defp answer(error, facts) do
    status = facts[:status] || if(!facts[:sqlstate], do: Failure.status(error))
    labelled = ["HTTP status": status, SQLSTATE: facts[:sqlstate], error: facts[:number]]
    shown = for %module{} <- [error], do: Shape.plain_name(module)

    for({label, value} <- labelled, value, do: "#{label} #{value}") ++
      Enum.take(Map.get(facts, :codes, []) -- shown, 1)
  end

  defp errno(error, chain, answer) do
    class = Failure.class(error)

    cond do
      Failure.pool_timeout?(error) -> "checkout_timeout"
      trouble = Enum.find(chain, &(is_atom(&1) and Shape.trouble(&1))) -> type(trouble)
      # The body of an answer can quote the errno of another machine.
      answer != [] -> nil
      true -> (is_atom(class) && type(class)) || Enum.find_value(chain, &quoted/1)
    end
  end

  defp quoted(%{message: text}) when is_binary(text), do: quoted(text)

  defp quoted(text) when is_binary(text),
    do: Enum.find(@quoted, &String.contains?(binary_slice(text, 0, @max_message), &1))

  defp quoted(_term), do: nil

  defp type(%module{}), do: inspect(module)
  defp type(atom) when is_atom(atom), do: if(atom not in @meaningless, do: Atom.to_string(atom))

  # The call in an exit has no causes, and its module is no tag.
  defp type(tuple) when is_atom(elem(tuple, 0)),
    do: if(Shape.causes(tuple) != [], do: type(elem(tuple, 0)))

  defp type(_term), do: nil
end
