defmodule Brama.ReleasedApi do
  @moduledoc false

  # Fails if the public API lacks something of a release. Public is what has documentation.
  #
  # The compiled modules of both versions become sets of facts, such as "Brama.call/3" and
  # "Brama.call, argument 1: id()". Each fact of the release must still be true. A parameter or a
  # type may gain alternatives, and a map may gain keys. The result of a function must stay.

  @spec main([Path.t()]) :: :ok
  def main([released, current]) do
    old = facts(released)
    if Enum.empty?(old), do: raise("#{released} has no documented module")
    lost = old |> MapSet.difference(facts(current)) |> Enum.sort()
    Enum.each(lost, &IO.puts("removed or changed: #{&1}"))
    if lost == [], do: :ok, else: exit({:shutdown, 1})
  end

  @spec facts(Path.t()) :: MapSet.t(String.t())
  defp facts(folder) do
    folder
    |> Path.join("*.beam")
    |> Path.wildcard()
    |> Enum.flat_map(&of_module/1)
    |> MapSet.new()
  end

  @spec of_module(Path.t()) :: [String.t()]
  defp of_module(file) do
    module = file |> Path.basename(".beam") |> String.replace_prefix("Elixir.", "")

    case Code.fetch_docs(file) do
      {:docs_v1, _, _, _, :hidden, _, _} ->
        []

      {:docs_v1, _, _, _, _, _, entries} ->
        beam = File.read!(file)

        facts =
          for {{kind, name, arity}, _, _, doc, details} <- entries,
              doc != :hidden or name == :__using__,
              fact <- of_entry(kind, name, arity, details, beam),
              do: "#{module}.#{fact}"

        [module | facts]
    end
  end

  @spec of_entry(atom(), atom(), arity(), map(), binary()) :: [String.t()]
  defp of_entry(:type, name, arity, _details, beam) do
    {:ok, types} = Code.Typespec.fetch_types(beam)

    for {_, {^name, _, parameters} = type} when length(parameters) == arity <- types,
        {:"::", _, [_, definition]} = Code.Typespec.type_to_quoted(type),
        part <- parts(definition),
        do: "#{name}(), a type: #{part}"
  end

  defp of_entry(kind, name, arity, details, beam) do
    {:ok, specs} = Code.Typespec.fetch_specs(beam)
    arities = (arity - Map.get(details, :defaults, 0))..arity

    types =
      for {{^name, ^arity}, clauses} <- specs,
          clause <- clauses,
          fact <- of_spec(Code.Typespec.spec_to_quoted(name, clause)),
          do: "#{name}, #{fact}"

    Enum.map(arities, &"#{name}/#{&1}, a #{kind}") ++ types
  end

  @spec of_spec(Macro.t()) :: [String.t()]
  defp of_spec({:when, _, [spec, _variables]}), do: of_spec(spec)

  defp of_spec({:"::", _, [{_, _, arguments}, result]}) do
    accepted =
      for {argument, position} <- Enum.with_index(arguments, 1),
          part <- parts(argument),
          do: "argument #{position}: #{part}"

    ["result: #{result |> parts() |> Enum.sort() |> Enum.join(" | ")}" | accepted]
  end

  # The alternatives of a union, and the keys of a map. A key of type `term()` is left out: these
  # are the private fields of a struct.
  @spec parts(Macro.t()) :: [String.t()]
  defp parts({:|, _, [left, right]}), do: parts(left) ++ parts(right)
  defp parts({:"::", _, [_name, type]}), do: parts(type)

  defp parts({:%, _, [struct, {:%{}, _, fields}]}) do
    public = Enum.reject(fields, &match?({_, {:term, _, []}}, &1))
    ["%#{text(struct)}{}" | parts({:%{}, [], public})]
  end

  defp parts({:%{}, _, fields}),
    do: ["a map" | for({key, type} <- fields, do: "#{text(key)} => #{text(type)}")]

  defp parts(type), do: [text(type)]

  # Without line numbers, which would change the layout.
  @spec text(Macro.t()) :: String.t()
  defp text(type) do
    type |> Macro.prewalk(&Macro.update_meta(&1, fn _ -> [] end)) |> Macro.to_string()
  end
end
