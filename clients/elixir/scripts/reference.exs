# Writes the documented modules as Markdown, with README.md as the index. ExDoc makes the same
# reference as HTML, but it is only on Hex, which the checks do not use.
#
#   elixir -pa EBIN reference.exs FOLDER
defmodule ApiReference do
  @typep page :: %{module: module(), doc: String.t(), entries: [entry()]}
  @typep entry :: %{section: String.t(), title: String.t(), names: [String.t()], body: String.t()}

  @sections %{type: "Types", function: "Functions", macro: "Macros"}

  @spec main([Path.t()]) :: :ok
  def main([folder]) do
    :ok = Application.ensure_loaded(:brama)
    pages = :brama |> Application.spec(:modules) |> Enum.sort() |> Enum.flat_map(&page/1)
    if pages == [], do: raise("the client has no documented module")
    File.mkdir_p!(folder)
    File.write!(Path.join(folder, "README.md"), index(pages))

    for page <- pages,
        do: File.write!(Path.join(folder, file(page)), render(page, targets(pages, page)))

    :ok
  end

  @spec page(module()) :: [page()]
  defp page(module) do
    for {:docs_v1, _, _, _, %{"en" => doc}, _, docs} <- [Code.fetch_docs(module)] do
      entries =
        for {{_, name, _}, _, _, text, _} = entry <- Enum.sort(docs),
            text != :hidden and not String.starts_with?("#{name}", "_"),
            do: entry(module, entry)

      %{module: module, doc: doc, entries: entries}
    end
  end

  # `names` are the ways in which a text refers to the entry, with `@` for the module.
  @spec entry(module(), tuple()) :: entry()
  defp entry(module, {{kind, name, arity}, _, signatures, doc, details}) do
    {title, prefix} = if kind == :type, do: {"#{name}()", "t:"}, else: {"#{name}/#{arity}", ""}
    code = Enum.map(typespecs(module, kind, name, arity), &Macro.to_string/1)
    code = if kind == :type, do: code, else: signatures ++ code

    %{
      section: Map.fetch!(@sections, kind),
      title: title,
      names:
        for(n <- (arity - Map.get(details, :defaults, 0))..arity, do: "#{prefix}@#{name}/#{n}"),
      body: "```elixir\n#{Enum.join(code, "\n")}\n```\n\n#{text(doc, details)}"
    }
  end

  @spec typespecs(module(), atom(), atom(), arity()) :: [Macro.t()]
  defp typespecs(module, :type, name, arity) do
    {:ok, types} = Code.Typespec.fetch_types(module)

    for {_, {^name, _, parameters} = type} when length(parameters) == arity <- types do
      definition = Macro.prewalk(Code.Typespec.type_to_quoted(type), &public/1)
      quote(do: @type(unquote(definition)))
    end
  end

  defp typespecs(module, _kind, name, arity) do
    {:ok, specs} = Code.Typespec.fetch_specs(module)

    for {{^name, ^arity}, clauses} <- specs, clause <- clauses do
      definition = Macro.prewalk(Code.Typespec.spec_to_quoted(name, clause), &public/1)
      quote(do: @spec(unquote(definition)))
    end
  end

  # Drops the private fields of a struct, which have the type `term()`, and line numbers.
  @spec public(Macro.t()) :: Macro.t()
  defp public({:%, _, [struct, {:%{}, _, fields}]}),
    do: {:%, [], [struct, {:%{}, [], Enum.reject(fields, &match?({_, {:term, _, []}}, &1))}]}

  defp public(code), do: Macro.update_meta(code, fn _ -> [] end)

  @spec text(map() | :none, map()) :: String.t()
  defp text(%{"en" => text}, _details), do: String.trim_trailing(text)
  defp text(_, %{delegate_to: {m, f, arity}}), do: "See `#{Exception.format_mfa(m, f, arity)}`."
  defp text(_doc, _details), do: ""

  @spec index([page()]) :: iodata()
  defp index(pages) do
    rows =
      for page <- pages do
        summary = page.doc |> String.split("\n\n") |> hd() |> String.split() |> Enum.join(" ")
        "| [`#{inspect(page.module)}`](#{file(page)}) | #{summary} |\n"
      end

    ["# API of the Elixir client\n\n| module | purpose |\n| --- | --- |\n" | rows]
  end

  @spec render(page(), %{String.t() => String.t()}) :: String.t()
  defp render(page, targets) do
    sections =
      for section <- ~w(Types Functions Macros),
          [_ | _] = entries <- [Enum.filter(page.entries, &(&1.section == section))] do
        [
          "\n## #{section}\n"
          | Enum.map(entries, &"\n### #{&1.title}\n\n#{String.trim(&1.body)}\n")
        ]
      end

    text =
      IO.iodata_to_binary(["# #{inspect(page.module)}\n\n#{String.trim(page.doc)}\n", sections])

    # The first alternative skips blocks of code.
    Regex.replace(~r/```.*?```|`([^`]+)`/s, text, fn span, name ->
      if target = targets[name],
        do: "[`#{String.replace_prefix(name, "t:", "")}`](#{target})",
        else: span
    end)
  end

  # The link for each name that a text of the `current` page can have.
  @spec targets([page()], page()) :: %{String.t() => String.t()}
  defp targets(pages, current) do
    for page <- pages,
        owner <- ["#{inspect(page.module)}." | if(page == current, do: [""], else: [])],
        entry <- page.entries,
        name <- entry.names,
        into: Map.new(pages, &{inspect(&1.module), file(&1)}) do
      anchor = String.replace(entry.title, ~r/\W/, "")
      {String.replace(name, "@", owner), "#{file(page)}##{anchor}"}
    end
  end

  @spec file(page()) :: String.t()
  defp file(page), do: "#{inspect(page.module)}.md"
end

ApiReference.main(System.argv())
