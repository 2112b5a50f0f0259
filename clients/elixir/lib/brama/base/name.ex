defmodule Brama.Base.Name do
  @moduledoc false
  # The name of a circuit: a pair of scope and identifier.

  alias Brama.Base.Text

  @type t :: {String.t() | nil, String.t()}

  @spec new(term(), keyword()) :: t()
  def new(identifier, opts), do: {part(Keyword.get(opts, :scope)), part(identifier) || "nil"}

  @spec part(term()) :: String.t() | nil
  def part(nil), do: nil

  # The cluster's events have the valid text.
  def part(text) when is_binary(text),
    do: if(is_binary(:unicode.characters_to_binary(text)), do: text, else: Text.of(text))

  def part(term) when is_atom(term), do: Atom.to_string(term)
  def part(term), do: inspect(term, limit: :infinity)

  @spec to_wire(t()) :: map()
  def to_wire({nil, identifier}), do: %{"identifier" => Text.of(identifier)}
  def to_wire({scope, id}), do: %{"scope" => Text.of(scope), "identifier" => Text.of(id)}

  @spec from_wire(map() | nil) :: t()
  def from_wire(name), do: {name["scope"], name["identifier"]}

  @doc "The URL of the circuit, or of a resource below it."
  @spec path(t(), String.t()) :: String.t()
  def path({scope, identifier}, below \\ "") do
    query = if scope, do: "?scope=" <> escape(scope), else: ""
    "/v1/circuits/" <> escape(identifier) <> below <> query
  end

  @spec describe(t()) :: String.t()
  def describe({nil, identifier}), do: "circuit #{inspect(identifier)}"
  def describe({scope, identifier}), do: "circuit #{inspect(identifier)} in #{inspect(scope)}"

  defp escape(text), do: text |> Text.of() |> URI.encode(&URI.char_unreserved?/1)
end
