defmodule Brama.Base.Text do
  @moduledoc false
  # Makes texts for the cluster from terms. The whole fleet can read them.

  @max_bytes 1_024
  @max_line_bytes 2_048
  @max_term_bytes 16_384

  @doc "Valid UTF-8 of at most `limit` bytes."
  @spec of(term(), pos_integer()) :: String.t()
  def of(term, limit \\ @max_bytes)

  def of(text, limit) when is_binary(text) do
    beginning = binary_slice(text, 0, limit)

    case :unicode.characters_to_binary(beginning) do
      valid when is_binary(valid) -> :binary.copy(valid)
      {:incomplete, valid, _} when beginning != text -> valid
      _ -> beginning |> inspect(binaries: :as_strings) |> of(limit)
    end
  end

  def of(atom, limit) when is_atom(atom),
    do: with(text when byte_size(text) > limit <- Atom.to_string(atom), do: of(text, limit))

  def of(number, limit) when is_integer(number), do: number |> Integer.to_string() |> of(limit)
  def of(term, limit), do: term |> describe() |> of(limit)

  @doc "The message of an exception, or the inspected term. Their code cannot make this fail."
  @spec describe(term()) :: binary()
  def describe(text) when is_binary(text), do: text
  def describe(atom) when is_atom(atom), do: Atom.to_string(atom)

  def describe(term) do
    if is_exception(term),
      do: Exception.message(term),
      else: inspect(term, inspect_fun: &inspect_part/2)
  catch
    _kind, _cause -> type(term, nil)
  end

  @doc "The name of the error's struct, or else the class."
  @spec type(term(), String.t() | nil) :: String.t()
  def type(%module{}, _class), do: inspect(module)
  def type(_error, class), do: class || "error"

  # This field repeats the credentials, under a name that looks harmless.
  defp inspect_part(%URI{} = uri, opts), do: Inspect.inspect(Map.put(uri, :authority, nil), opts)
  # The exit of an eredis call has the encoded command, with its keys and values.
  defp inspect_part([["*", _count, "\r\n"] | _arguments], _opts), do: "***"
  defp inspect_part(term, opts), do: Inspect.Opts.default_inspect_fun().(term, opts)

  @doc "Metadata within the limits of the cluster."
  @spec metadata(term()) :: %{String.t() => String.t()}
  def metadata(entries) when is_map(entries), do: entries |> Map.to_list() |> metadata()

  def metadata(entries) do
    for {key, value} <- entries |> List.wrap() |> Enum.take(32), key != "", into: %{} do
      {of(key, 64), redacted(value)}
    end
  end

  @doc "The first line without secrets: see \"Reasons\" in docs/internals/protocol.md."
  @spec redacted(term()) :: String.t()
  def redacted(term) do
    [line | _] =
      term
      |> describe()
      |> skip_blanks()
      |> binary_slice(0, 2 * @max_line_bytes)
      |> :binary.split(["\r", "\n"])

    long? = byte_size(line) > @max_line_bytes
    line = for <<char::utf8 <- of(line, @max_line_bytes)>>, into: "", do: printable(char)
    line = if long?, do: whole_words(line), else: line
    line |> Brama.Base.Secrets.remove() |> of() |> String.trim_trailing(" ")
  end

  @doc "Whether the term is small, and neither it nor its redacted `text` shows a secret."
  @spec harmless?(term(), String.t()) :: boolean()
  def harmless?(term, text) do
    # Without `structs`, this runs none of the program's code.
    whole = [structs: false, binaries: :as_strings, limit: :infinity, printable_limit: :infinity]

    :erlang.external_size(term) <= @max_term_bytes and not String.contains?(text, "***") and
      term |> inspect(whole) |> then(&(Brama.Base.Secrets.remove(&1) == &1))
  end

  @doc "Escapes what can break a line, control a terminal or change the direction of the text."
  @spec escaped(binary()) :: String.t()
  def escaped(text), do: Enum.map_join(String.codepoints(text), &escape/1)

  defp escape(<<char::utf8>>)
       when char < 0x20 or char in 0x7F..0x9F or char in [0x61C, 0x200E, 0x200F] or
              char in 0x2028..0x202E or char in 0x2066..0x2069,
       do: "\\u" <> Base.encode16(<<char::16>>)

  defp escape(<<_::utf8>> = char), do: char
  defp escape(invalid), do: "\\x" <> Base.encode16(invalid)

  defp skip_blanks(<<byte, rest::binary>>) when byte in ~c" \t\r\n", do: skip_blanks(rest)
  defp skip_blanks(text), do: text

  defp printable(char) when char < 0x20 or char in 0x7F..0x9F, do: " "
  defp printable(char), do: <<char::utf8>>

  # Only the missing end of a word can show that its beginning is a password.
  defp whole_words(line),
    do: line |> String.split(" ") |> Enum.drop(-1) |> Enum.map_join(&(&1 <> " "))
end
