defmodule Brama.Text do
  @moduledoc false
  # Makes texts for the cluster from terms. The whole fleet can read them.

  @max_bytes 1_024
  @max_scanned_bytes 4_096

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

  def of(atom, limit) when is_atom(atom), do: atom |> Atom.to_string() |> of(limit)
  def of(error, limit) when is_exception(error), do: error |> Exception.message() |> of(limit)
  def of(term, limit), do: term |> inspect() |> of(limit)

  @doc "Metadata within the limits of the cluster."
  @spec metadata(term()) :: %{String.t() => String.t()}
  def metadata(entries) when is_map(entries), do: entries |> Map.to_list() |> metadata()

  def metadata(entries) do
    for {key, value} <- entries |> List.wrap() |> Enum.take(32), key != "", into: %{} do
      {of(key, 64), redacted(value)}
    end
  end

  @doc "The text without credentials and queries of URLs, and without fields that name a secret."
  @spec redacted(term()) :: String.t()
  def redacted(term) do
    text = of(term, @max_scanned_bytes)

    if suspect?(text) do
      patterns() |> Enum.reduce(whole_words(text), &Regex.replace(&1, &2, "")) |> of()
    else
      of(text)
    end
  end

  defp suspect?(<<byte, rest::binary>>), do: byte in ~c(:%=") or suspect?(rest)
  defp suspect?(<<>>), do: false

  # Only the missing end of a word can show that its beginning is a password.
  defp whole_words(text) when byte_size(text) < @max_scanned_bytes - 3, do: text
  defp whole_words(text), do: String.replace(text, ~r/(?<!\S)\S++$/u, "")

  # Each matches a secret. A URL can be percent-encoded several times, or escaped for JSON.
  defp patterns do
    with nil <- :persistent_term.get(__MODULE__, nil) do
      url = ~S"(?::|%(?:25)*3A)(?:\\?/|%(?:25)*2F){2}"
      port = ~S"(?:(?::|%(?:25)*3A)\d++)?"
      host = ~S"(?:[\w.-]++|\[[^\]\s]*+\])" <> port <> ~S"(?!:\S|@|%(?!(?:25)*(?:2F|3F|23)))"
      up_to_punctuation = ~S"\S*[^\s)\]}>.,;:!?'\x22`\\]"
      field = ~S"(?:authorization|cookie|password|secret|token|api[-_]?key|userinfo|query)"

      patterns = [
        ~r/#{url}\K[^\s\/?#]*@/iu,
        # A password can have a `/`, `?` or `#`. Then what precedes it is no valid host.
        ~r/#{url}\K(?!#{host})\S*?(?:@|%(?:25)*40)(?=#{host})/iu,
        ~r/#{url}\S*?\K(?:[?#;]|%(?:25)*(?:3F|23|3B))#{up_to_punctuation}/iu,
        ~r/\/[^\s?\/]*+\K\?(?=\S*=)#{up_to_punctuation}/u,
        ~r/#{field}"?(?::|,| =>) ?\[?"\K(?:[^"\\]|\\.)++/iu
      ]

      :persistent_term.put(__MODULE__, patterns)
      patterns
    end
  end
end
