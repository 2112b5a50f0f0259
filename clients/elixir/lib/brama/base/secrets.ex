defmodule Brama.Base.Secrets do
  @moduledoc false
  # Removes secrets from one line, by steps 2 and 3 of "Reasons" in docs/internals/protocol.md.

  @decodings 4
  @punctuation ~c")]}>.,;:!?#'\"`\\"

  @key ~S"(?:password|passwd|pwd|passphrase|secret|token|(?:api|access|secret|private)[-_]?key)"
  @header ~S"(?:authorization|cookie)"
  @field ~S"(?:auth|bearer|credentials?|userinfo|query)"
  @quoted ~S/(?:"(?:[^"\\]|\\.?)*"?|'(?:[^'\\]|\\.?)*'?)/
  @closed ~s/(?:(?:b|~c|Some)?(?:#{@quoted}|[\\[{(](?:#{@quoted}|[^\\]})"'])*[\\]})]?))/
  @bare ~S/(?:[^ ]*[^ )\]}>.,;:'"\\])/
  @is ~S/(?:(?:\\?["'])? *(?:=>|=|:) *)/
  # The tables of the expressions are those of Latin-1, so this is `\w` for ASCII.
  @word "[0-9A-Za-z_]"

  @labels [
    "(Command )'(?:.*'( (?:returned|timed out|died) )|.*)",
    ~S"(Command failed: |\[SQL: |\[parameters: |input_value=|with args beginning with: ).+",
    ~s/(?i)((?:#{@key}|#{@header}|#{@field})(?:#{@is}|["'], *)|:bearer, *|header value:? |/ <>
      "Headers\\.#{@word}+: )#{@closed}",
    "(?i)(#{@header}#{@is})(?:\\*\\*\\*|[^ ].*)",
    ~s{(?i)/token["']?: |#{@key}::|(#{@key}#{@is})(?:\\*\\*\\*|#{@bare})},
    "(?i)((?:(?<!#{@word})bearer|--password|--token) +)(?:\\*\\*\\*|#{@closed}|#{@bare})"
  ]

  # Each label has one of these, in lower case. Most texts have none, and need no expression.
  @hints ~w(command sql: parameters: input_value pass pwd secret token key auth cookie bearer
            credential userinfo query header beginning)

  @spec remove(String.t()) :: String.t()
  def remove(line) do
    %{hints: hints, url: url, labels: labels} = patterns()

    line =
      if :binary.match(line, url) == :nomatch,
        do: line,
        else: line |> String.split(" ") |> Enum.map_join(" ", &word(&1, @decodings))

    if :binary.match(String.downcase(line, :ascii), hints) == :nomatch,
      do: line,
      else: Enum.reduce(labels, line, &Regex.replace(&1, &2, fn all, a, b -> mask(all, a, b) end))
  end

  defp mask(match, "", _), do: match
  defp mask(_match, label, ending), do: label <> "***" <> ending

  defp word(word, decodings) do
    if :binary.match(word, patterns().url) == :nomatch do
      word
    else
      word = clean_url(word)
      decoded = decode(word, "")

      cleaned =
        if decodings > 0 and decoded != word, do: word(decoded, decodings - 1), else: decoded

      if cleaned == decoded, do: word, else: cleaned
    end
  end

  defp decode("\\/" <> rest, done), do: decode(rest, done <> "/")

  defp decode(<<?%, code::binary-2, rest::binary>> = text, done) do
    case Base.decode16(code, case: :mixed) do
      {:ok, <<byte>>} when byte in ~c"#%/:;=?@" -> decode(rest, <<done::binary, byte>>)
      _ -> decode(binary_slice(text, 1..-1//1), done <> "%")
    end
  end

  defp decode(<<byte, rest::binary>>, done), do: decode(rest, <<done::binary, byte>>)
  defp decode("", done), do: done

  defp clean_url(word) do
    {body, ending} = split_trailing(word, &(&1 in @punctuation))

    (body |> without_users() |> without_parameters() |> without_query() |> without_login()) <>
      ending
  end

  defp without_users(text) do
    with [before, rest] <- :binary.split(text, "://") do
      [authority | _] = :binary.split(rest, ["/", "?", "#"])
      host = after_last_at(authority)
      rest = host <> binary_slice(rest, byte_size(authority)..-1//1)
      rest = if host =~ patterns().host, do: rest, else: after_last_at(rest)
      before <> "://" <> without_users(rest)
    else
      [_] -> text
    end
  end

  defp without_parameters(text) do
    case :binary.split(text, "://") do
      [scheme, rest] -> scheme <> "://" <> hd(:binary.split(rest, ["?", "#", ";"]))
      [_] -> text
    end
  end

  defp without_query(text) do
    case :binary.split(text, "?") do
      [path, query] -> if path =~ "/" and query =~ "=", do: path, else: text
      [_] -> text
    end
  end

  # Removes the login from an address of Go's driver for MySQL.
  defp without_login(text) do
    with {at, _} <- List.last(:binary.matches(text, ~w[@tcp( @tcp4( @tcp6( @unix(])),
         {colon, _} when colon < at <- :binary.match(text, ":") do
      user? = &(&1 in ?a..?z or &1 in ?A..?Z or &1 in ?0..?9 or &1 in ~c"_.-")
      {before, _user} = split_trailing(binary_part(text, 0, colon), user?)
      before <> binary_slice(text, (at + 1)..-1//1)
    else
      _ -> text
    end
  end

  defp after_last_at(text), do: elem(split_trailing(text, &(&1 != ?@)), 1)

  defp split_trailing(text, trailing?) do
    kept = Enum.find(byte_size(text)..1//-1, 0, &(not trailing?.(:binary.at(text, &1 - 1))))
    :erlang.split_binary(text, kept)
  end

  # Compiled patterns cannot be attributes of a module.
  defp patterns do
    with nil <- :persistent_term.get(__MODULE__, nil) do
      patterns = %{
        hints: :binary.compile_pattern(@hints),
        url: :binary.compile_pattern(["/", "%", "@"]),
        host: ~r/^(\[[^\]]*\]|[^:]*)(:[0-9]*)?$/,
        labels: Enum.map(@labels, &Regex.compile!(&1, "s"))
      }

      :persistent_term.put(__MODULE__, patterns)
      patterns
    end
  end
end
