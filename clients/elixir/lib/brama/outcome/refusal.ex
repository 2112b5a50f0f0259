defmodule Brama.Outcome.Refusal do
  @moduledoc false
  # Keeps stored data out of reasons. When a database rejects a value, its error quotes that value,
  # so the reason has only the error's type and code. See "Reasons" in docs/internals/protocol.md.

  alias Brama.Outcome.ClientErrors
  alias Brama.Outcome.Facts.{Chains, Databases, Shape}

  @quoting ClientErrors.quoting_types()
  @codes ClientErrors.codes()

  @doc """
  What takes the place of the error in a reason, or `nil` if its own text can stay. If a group also
  has a real failure of a database or the network, the result is that failure.
  """
  @spec without_values(term()) :: term()
  def without_values(error) when is_atom(error) or is_binary(error), do: nil

  def without_values(error) do
    {chains, _cut?} = Chains.of(error)
    texts = Enum.map(chains, &text/1)
    others = for {chain, nil} <- Enum.zip(chains, texts), do: chain

    Enum.find_value(others, &write_failure/1) ||
      with text when text != nil <- Enum.find(texts, & &1),
           do: Enum.find_value(others, &real_failure/1) || text
  end

  defp text(chain) do
    number = Enum.find_value(chain, &Databases.number/1)

    if not Enum.any?(chain, &Databases.fatal?/1),
      do: Enum.find_value(chain, &text(&1, number))
  end

  defp text(%module{}, _number) when module in @quoting, do: inspect(module)

  defp text(term, number) do
    state = Databases.sqlstate(term)

    cond do
      number in ClientErrors.numbers(database(term)) -> named(term, "error #{number}")
      ClientErrors.state?(state) -> named(term, "SQLSTATE #{state}")
      (code = code(term)) in @codes -> named(term, code)
      true -> nil
    end
  end

  defp database(%{__struct__: MyXQL.Error}), do: :mysql
  # The tuple of MySQL/OTP has this form after `Databases.normalize/1`.
  defp database(%{errno: _, sqlstate: _}), do: :mysql
  defp database(%module{}) when module in [Mongo.Error, Mongo.WriteError], do: :mongodb
  defp database(%{__struct__: Tds.Error}), do: :sql_server
  defp database(_term), do: nil

  defp code(%{code: code}), do: code
  defp code(%{"code" => code}), do: code
  defp code(_term), do: nil

  defp named(%module{}, code), do: "#{inspect(module)}: #{code}"
  defp named(_term, code), do: code

  # The message of this exception has the documents of all its write errors.
  defp write_failure([%{errno: number}, %{write_errors: entries} | _]) when length(entries) > 0 do
    Enum.find_value(entries, fn
      %{"code" => ^number, "errmsg" => text} when is_binary(text) -> "Mongo.WriteError: " <> text
      _ -> nil
    end)
  end

  defp write_failure(_chain), do: nil

  # Only an exception without causes serves, because an error around others can have the refusal.
  defp real_failure(chain) do
    error = Enum.find(chain, &Shape.error?/1)

    known? = Databases.sqlstate(error) || database(error) || Shape.trouble(error)
    if known? && is_exception(error) && Enum.all?(Shape.causes(error), &is_atom/1), do: error
  end
end
